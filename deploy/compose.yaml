# A cluster of six nodes: three primaries and a replica of each.
#
#     docker compose -f deploy/compose.yaml up --detach --wait
#     docker compose -f deploy/compose.yaml exec cluster shoal info node-0:7000
#
# Clients in containers connect to node-0:7000, clients on this machine to 127.0.0.1:7000. Clients must also
# reach the addresses that the nodes announce. By default these are the containers' own, which a Linux host
# can reach. For Docker Desktop, rootless engines and clients on other machines, set SHOAL_HOST.
# See deploy/README.md for details.
name: shoal

# Only node-0 builds the image, because parallel builds of one tag can fail.
x-image: &image
  image: shoal
  pull_policy: never

x-node: &node
  <<: *image
  # Shared options are in the entry point. Each node's own options are in its command.
  entrypoint: >-
    shoal-server --bind '*' --protected-mode no --cluster-enabled yes --cluster-node-timeout 5000
    --repl-diskless-sync-delay 0 --metrics-port 9121
    --cluster-announce-ip ${SHOAL_HOST:-''} --cluster-preferred-endpoint-type ${SHOAL_ENDPOINT:-ip}
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  # Saving a large dataset at shutdown takes time. There is deliberately no restart policy: a primary that
  # restarts before its replica takes over would serve its last snapshot and lose later writes.
  stop_grace_period: 60s

x-health: &health
  interval: 2s
  timeout: 3s
  start_period: 60s
  retries: 3

services:
  node-0:
    <<: *node
    build: {context: .., dockerfile: deploy/Containerfile}
    command: [--port, "7000"]
    ports: ["${SHOAL_HOST:-127.0.0.1}:7000:7000", "${SHOAL_HOST:-127.0.0.1}:17000:17000"]
    volumes: ["data-0:/data"]
    healthcheck: {<<: *health, test: [CMD, shoal-health, "127.0.0.1:7000"]}

  node-1:
    <<: *node
    command: [--port, "7001"]
    ports: ["${SHOAL_HOST:-127.0.0.1}:7001:7001", "${SHOAL_HOST:-127.0.0.1}:17001:17001"]
    volumes: ["data-1:/data"]
    healthcheck: {<<: *health, test: [CMD, shoal-health, "127.0.0.1:7001"]}

  node-2:
    <<: *node
    command: [--port, "7002"]
    ports: ["${SHOAL_HOST:-127.0.0.1}:7002:7002", "${SHOAL_HOST:-127.0.0.1}:17002:17002"]
    volumes: ["data-2:/data"]
    healthcheck: {<<: *health, test: [CMD, shoal-health, "127.0.0.1:7002"]}

  node-3:
    <<: *node
    command: [--port, "7003"]
    ports: ["${SHOAL_HOST:-127.0.0.1}:7003:7003", "${SHOAL_HOST:-127.0.0.1}:17003:17003"]
    volumes: ["data-3:/data"]
    healthcheck: {<<: *health, test: [CMD, shoal-health, "127.0.0.1:7003"]}

  node-4:
    <<: *node
    command: [--port, "7004"]
    ports: ["${SHOAL_HOST:-127.0.0.1}:7004:7004", "${SHOAL_HOST:-127.0.0.1}:17004:17004"]
    volumes: ["data-4:/data"]
    healthcheck: {<<: *health, test: [CMD, shoal-health, "127.0.0.1:7004"]}

  node-5:
    <<: *node
    command: [--port, "7005"]
    ports: ["${SHOAL_HOST:-127.0.0.1}:7005:7005", "${SHOAL_HOST:-127.0.0.1}:17005:17005"]
    volumes: ["data-5:/data"]
    healthcheck: {<<: *health, test: [CMD, shoal-health, "127.0.0.1:7005"]}

  # Runs at every start. Creates the cluster, or reconnects nodes whose addresses have changed.
  create:
    <<: *image
    entrypoint: [shoal, create, --if-needed, "--yes", --replicas, "1"]
    command: ["node-0:7000", "node-1:7001", "node-2:7002", "node-3:7003", "node-4:7004", "node-5:7005"]
    depends_on:
      node-0: {condition: service_healthy}
      node-1: {condition: service_healthy}
      node-2: {condition: service_healthy}
      node-3: {condition: service_healthy}
      node-4: {condition: service_healthy}
      node-5: {condition: service_healthy}
    healthcheck: {disable: true}
    tmpfs: [/data]
    # For engines that ignore the conditions and start everything at once.
    restart: on-failure:30

  # Applications depend on this service (condition: service_healthy). It can also run `shoal` commands.
  cluster:
    <<: *image
    entrypoint: [sleep, infinity]
    command: []
    tmpfs: [/data]
    stop_signal: SIGKILL
    depends_on:
      create: {condition: service_completed_successfully}
    healthcheck:
      <<: *health
      test:
        [CMD, shoal-health, --cluster, "node-0:7000", "node-1:7001", "node-2:7002", "node-3:7003", "node-4:7004", "node-5:7005"]

  # With `--profile monitoring`: Prometheus on 127.0.0.1:9090 and a dashboard on 127.0.0.1:3000.
  prometheus:
    profiles: [monitoring]
    image: prom/prometheus:v3.5.0
    command: [--config.file=/etc/shoal/prometheus.yaml, --storage.tsdb.path=/prometheus]
    ports: ["127.0.0.1:9090:9090"]
    volumes: ["./monitoring:/etc/shoal:ro,z"]

  grafana:
    profiles: [monitoring]
    image: grafana/grafana:12.1.0
    environment:
      GF_AUTH_ANONYMOUS_ENABLED: "true"
      GF_DASHBOARDS_DEFAULT_HOME_DASHBOARD_PATH: /etc/grafana/dashboards/shoal.json
    ports: ["127.0.0.1:3000:3000"]
    volumes:
      - ./monitoring/grafana-datasource.yaml:/etc/grafana/provisioning/datasources/shoal.yaml:ro,z
      - ./monitoring/grafana-dashboards.yaml:/etc/grafana/provisioning/dashboards/shoal.yaml:ro,z
      - ./monitoring/dashboard.json:/etc/grafana/dashboards/shoal.json:ro,z

volumes:
  data-0:
  data-1:
  data-2:
  data-3:
  data-4:
  data-5:
