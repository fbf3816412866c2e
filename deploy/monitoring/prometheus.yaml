# For the `monitoring` profile of compose.yaml.
global:
  scrape_interval: 5s
  evaluation_interval: 15s
rule_files: [alerts.yaml]
scrape_configs:
  - job_name: shoal
    static_configs:
      - targets: ["node-0:9121", "node-1:9121", "node-2:9121", "node-3:9121", "node-4:9121", "node-5:9121"]
