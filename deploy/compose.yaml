# A cluster of six nodes: three primaries and a replica of each. The guide is docs/guides/compose.md.
#
#     docker compose -f deploy/compose.yaml up --build --detach --wait
#     docker compose -f deploy/compose.yaml logs create       says why, if that fails
#
# Clients on this machine connect to 127.0.0.1:7000, and clients in containers to node-0:7000.
# Optional settings, in .env beside this file:
#
#     SHOAL_PASSWORD=a-long-secret  also protects the cluster bus
#     SHOAL_PORT_PREFIX=710         publishes ports 7100 to 7105
#     SHOAL_HOST=192.0.2.7          publishes them on this address of the machine (not 0.0.0.0); needs a password
#     COMPOSE_PROFILES=extra        starts two empty nodes, for a fourth shard
#     COMPOSE_PROFILES=dashboard    serves the dashboard on 127.0.0.1:8379
#     COMPOSE_PROJECT_NAME=other    makes a separate cluster, with its own volumes
name: shoal

# Only node-0 builds the image, because parallel builds of one tag can fail.
x-image: &image
  image: shoal
  pull_policy: never

x-tool: &tool
  REDISCLI_AUTH: "${SHOAL_PASSWORD:- }"  # blank means none; podman-compose 1.0 cannot parse an empty default
  XDG_STATE_HOME: /data/.state  # for the journals of imports and of interrupted commands

x-node: &node
  <<: *image
  # Shared options are in the entry point. Each node's own options are in its command.
  # They go into a file in /data, where CONFIG REWRITE saves users and settings.
  # Nodes and clients use names, because a container's address changes when it restarts.
  # The published port leads to the external port, whose clients are redirected to published ports.
  entrypoint: >-
    shoal-with-config --bind '*' --protected-mode no --cluster-enabled yes --cluster-node-timeout 5000
    --appendonly yes --repl-diskless-sync-delay 0 --metrics-port 9121 --cluster-resolve-hostnames yes
    --cluster-external-port 6390 --cluster-announce-client-ipv4 ${SHOAL_HOST:-127.0.0.1}
    --cluster-preferred-endpoint-type ${SHOAL_ENDPOINT:-hostname} --cluster-hide-partial-slot-map yes
    --requirepass '${SHOAL_PASSWORD:-''}' --masterauth '${SHOAL_PASSWORD:-''}'
    --emulate '${SHOAL_EMULATE:-''}'
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s  # saving a large dataset takes time

x-health: &health
  interval: 1s  # once a check has passed, its option --every sets the pace
  timeout: 60s
  start_period: 60s
  retries: 2

services:
  node-0:
    <<: *node
    build: {context: .., dockerfile: deploy/Containerfile}
    command: --port 7000 --cluster-announce-hostname node-0 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}0
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}0:6390"]
    volumes: ["data-0:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7000"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7000"]}

  node-1:
    <<: *node
    command: --port 7001 --cluster-announce-hostname node-1 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}1
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}1:6390"]
    volumes: ["data-1:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7001"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7001"]}

  node-2:
    <<: *node
    command: --port 7002 --cluster-announce-hostname node-2 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}2
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}2:6390"]
    volumes: ["data-2:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7002"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7002"]}

  node-3:
    <<: *node
    command: --port 7003 --cluster-announce-hostname node-3 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}3
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}3:6390"]
    volumes: ["data-3:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7003"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7003"]}

  node-4:
    <<: *node
    command: --port 7004 --cluster-announce-hostname node-4 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}4
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}4:6390"]
    volumes: ["data-4:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7004"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7004"]}

  node-5:
    <<: *node
    command: --port 7005 --cluster-announce-hostname node-5 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}5
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}5:6390"]
    volumes: ["data-5:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7005"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7005"]}

  # These two start empty, and `shoal add-node` joins them. For more nodes, copy one and its volume.
  node-6:
    <<: *node
    profiles: [extra]
    command: --port 7006 --cluster-announce-hostname node-6 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}6
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}6:6390"]
    volumes: ["data-6:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7006"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7006"]}

  node-7:
    <<: *node
    profiles: [extra]
    command: --port 7007 --cluster-announce-hostname node-7 --cluster-announce-client-port ${SHOAL_PORT_PREFIX:-700}7
    ports: ["${SHOAL_HOST:-127.0.0.1}:${SHOAL_PORT_PREFIX:-700}7:6390"]
    volumes: ["data-7:/data"]
    environment: {<<: *tool, SHOAL_TARGET: "127.0.0.1:7007"}
    healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:7007"]}

  # Runs at every start. Creates the cluster, or reconnects its nodes, also one whose volume was deleted.
  create:
    <<: *image
    entrypoint: [shoal, create, --if-needed, "--yes", --replicas, "1"]
    command: ["node-0:7000", "node-1:7001", "node-2:7002", "node-3:7003", "node-4:7004", "node-5:7005"]
    environment: *tool
    depends_on:
      node-0: {condition: service_healthy}
      node-1: {condition: service_healthy}
      node-2: {condition: service_healthy}
      node-3: {condition: service_healthy}
      node-4: {condition: service_healthy}
      node-5: {condition: service_healthy}
    healthcheck: {disable: true}
    volumes: ["tool:/data"]
    stop_signal: SIGKILL

  # Backups go into the folder shoal-backups beside this file, because `down --volumes` deletes every volume.
  # The engine creates that folder for root, so this gives it to the image's user, where the mount allows that.
  backups:
    <<: *image
    user: "0"
    entrypoint: [sh, -c, "chown 10001:10001 /data && chmod 700 /data || true"]
    command: []
    volumes: ["./shoal-backups:/data:z"]
    network_mode: none
    healthcheck: {disable: true}

  # Applications depend on this service (condition: service_healthy). It can also run `shoal` commands.
  cluster:
    <<: *image
    entrypoint: [sleep, infinity]
    command: []
    environment: {<<: *tool, SHOAL_TARGET: &seeds "node-0:7000,node-1:7001,node-2:7002", XDG_STATE_HOME: /tool/.state}
    volumes: ["tool:/tool", "./shoal-backups:/data:z"]
    stop_signal: SIGKILL
    depends_on:
      backups: {condition: service_completed_successfully}
      create: {condition: service_completed_successfully}
    healthcheck:
      <<: *health
      test: [CMD, shoal-health, --every, "10", --cluster,
             "node-0:7000", "node-1:7001", "node-2:7002", "node-3:7003", "node-4:7004", "node-5:7005"]

  # The page has no login, so SHOAL_HOST does not apply. The log has a URL that also shows key names.
  dashboard:
    <<: *image
    profiles: [dashboard]
    entrypoint: [shoal, dashboard, --host, 0.0.0.0]
    command: []
    environment: {<<: *tool, SHOAL_TARGET: *seeds}
    ports: ["127.0.0.1:8379:8379"]
    volumes: ["tool:/data:ro"]
    cap_drop: [ALL]
    stop_signal: SIGKILL
    depends_on:
      create: {condition: service_completed_successfully}
    healthcheck: {disable: true}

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
  data-6:
  data-7:
  tool:
