# Six identical nodes that form a cluster, and keep it. In containers, any client connects to
# redis://node:6380/1, and a cluster client to node:6379.
#
#     echo "SHOAL_SECRET=$(openssl rand -hex 24)" > deploy/self-managing/.env
#     docker compose -f deploy/self-managing/compose.yaml up --build --detach --wait
#
# With COMPOSE_PROFILES=host in .env, clients on this machine connect to redis://127.0.0.1:6379/1.
# SHOAL_PORT changes that port, and SHOAL_PASSWORD sets a password. See README.md for growing and shrinking.
name: shoal-self-managing

x-node: &node
  image: shoal
  pull_policy: never
  command: >-
    --bind '*' --protected-mode no --appendonly yes --repl-diskless-sync-delay 0 --metrics-port 9121
    --cluster-enabled yes --cluster-node-timeout 5000 --shutdown-on-sigterm failover
    --cluster-seeds node:6379 --cluster-layout 3 1 --cluster-shared-state yes
    --cluster-plain-port 6380 --cluster-whole-databases yes --cluster-databases 16
    --cluster-require-full-coverage no
    --cluster-secret ${SHOAL_SECRET:?put a random SHOAL_SECRET into .env beside this file}
    --requirepass '${SHOAL_PASSWORD:-''}' --masterauth '${SHOAL_PASSWORD:-''}'
    --emulate '${SHOAL_EMULATE:-''}'
  environment:
    REDISCLI_AUTH: "${SHOAL_PASSWORD:- }"  # blank means none; podman-compose 1.0 cannot parse an empty default
    SHOAL_TARGET: "127.0.0.1:6379"
    XDG_STATE_HOME: /data/.state  # for the journals of imports and of interrupted commands
  restart: unless-stopped
  stop_grace_period: 60s
  read_only: true
  cap_drop: [ALL]
  security_opt: ["no-new-privileges:true"]
  healthcheck:
    test: [CMD, shoal-health, --every, "20", --ready, "127.0.0.1:9121"]
    interval: 1s  # once a check has passed, its option --every sets the pace
    timeout: 60s
    start_period: 60s

services:
  node:
    <<: *node
    build: {context: ../.., dockerfile: deploy/Containerfile}
    deploy:
      replicas: ${SHOAL_NODES:-6}
    entrypoint: [shoal-in-free-folder]
    volumes: ["data:/data", "./shoal-backups:/backups:z"]
    depends_on:
      backups: {condition: service_completed_successfully}

  # Backups go into the folder shoal-backups beside this file, because `down --volumes` deletes every volume.
  # The engine creates that folder for root, so this gives it to the image's user, where the mount allows that.
  backups:
    image: shoal
    pull_policy: never
    user: "0"
    entrypoint: [sh, -c, "chown 10001:10001 /data && chmod 700 /data || true"]
    command: []
    volumes: ["./shoal-backups:/data:z"]
    network_mode: none
    healthcheck: {disable: true}

  # The containers of one service cannot share a published port, so one more node has it. As a witness, it
  # never gets data.
  entry:
    <<: *node
    profiles: [host]
    entrypoint: [shoal-server, --cluster-witness, "yes"]
    ports: ["127.0.0.1:${SHOAL_PORT:-6379}:6380"]
    volumes: ["entry:/data"]
    depends_on: [node]

volumes:
  data:
  entry:
