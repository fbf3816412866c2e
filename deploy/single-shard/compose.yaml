# A single shard in durable mode: a primary and two replicas, each of which answers as a Sentinel.
#
#     docker compose -f deploy/single-shard/compose.yaml up --detach --wait
#     docker compose -f deploy/single-shard/compose.yaml logs create      says why, if that fails
#
# Applications in this network use node-0, node-1 and node-2 as the Sentinels of `mymaster`, on port 26379 or 6379.
# Clients without Sentinel support connect to port 6380 of any node.
# There is no password, so no port is published. See docs/operations/single-shard.md.
# For Celery or Sidekiq, add `--at-least-once-pops yes` to the entrypoint, so that a failover loses no job.
name: shoal-single-shard

# Only node-0 builds the image, because parallel builds of one tag can fail.
x-image: &image
  image: shoal
  pull_policy: never

x-health: &health
  interval: 1s  # once a check has passed, its option --every sets the pace
  timeout: 60s
  start_period: 60s
  retries: 2

x-node: &node
  <<: *image
  # The options go into a file in /data, where CONFIG REWRITE saves users and settings.
  # A container keeps its name when it restarts, but not its address.
  entrypoint: >-
    shoal-with-config --bind '*' --protected-mode no --cluster-enabled yes --cluster-node-timeout 5000
    --cluster-single-shard yes --cluster-replicas-vote yes --cluster-databases 16 --cluster-sentinel-port 26379
    --cluster-durable-replicas 1 --appendonly yes --repl-diskless-sync-delay 0 --metrics-port 9121
    --cluster-preferred-endpoint-type hostname --cluster-resolve-hostnames yes --shutdown-on-sigterm failover
    --cluster-plain-port 6380
    --emulate '${SHOAL_EMULATE:-''}'
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  stop_grace_period: 60s
  # In durable mode, a node that restarts with less data cannot overwrite the others.
  restart: unless-stopped
  environment: {SHOAL_TARGET: "127.0.0.1:6379", XDG_STATE_HOME: /data/.state}
  healthcheck: {<<: *health, test: [CMD, shoal-health, --every, "20", "127.0.0.1:6379"]}

services:
  node-0:
    <<: *node
    build: {context: ../.., dockerfile: deploy/Containerfile}
    command: [--cluster-announce-hostname, node-0]
    volumes: ["data-0:/data"]

  node-1:
    <<: *node
    command: [--cluster-announce-hostname, node-1]
    volumes: ["data-1:/data"]

  node-2:
    <<: *node
    command: [--cluster-announce-hostname, node-2]
    volumes: ["data-2:/data"]

  # Runs at every start. Creates the shard, or waits until it serves again.
  create:
    <<: *image
    entrypoint: [shoal, create, --single-shard, --if-needed, "--yes"]
    command: ["node-0:6379", "node-1:6379", "node-2:6379"]
    depends_on:
      node-0: {condition: service_healthy}
      node-1: {condition: service_healthy}
      node-2: {condition: service_healthy}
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
  shard:
    <<: *image
    entrypoint: [sleep, infinity]
    command: []
    environment: {SHOAL_TARGET: "node-0:6379,node-1:6379,node-2:6379", XDG_STATE_HOME: /tool/.state}
    volumes: ["tool:/tool", "./shoal-backups:/data:z"]
    stop_signal: SIGKILL
    depends_on:
      backups: {condition: service_completed_successfully}
      create: {condition: service_completed_successfully}
    healthcheck:
      <<: *health
      test: [CMD, shoal-health, --every, "10", --cluster, "node-0:6379", "node-1:6379", "node-2:6379"]

volumes:
  data-0:
  data-1:
  data-2:
  tool:
