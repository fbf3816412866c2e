# Six identical nodes that form a cluster, and keep it. Applications in containers connect to node:6379.
#
#     echo "SHOAL_SECRET=$(openssl rand -hex 24)" > deploy/self-managing/.env
#     docker compose -f deploy/self-managing/compose.yaml up --build --detach --wait
#
# See deploy/README.md for growing and shrinking.
name: shoal-self-managing

services:
  node:
    image: shoal
    pull_policy: never
    build: {context: ../.., dockerfile: deploy/Containerfile}
    deploy:
      replicas: ${SHOAL_NODES:-6}
    entrypoint: [shoal-in-free-folder]
    command: >-
      --bind '*' --protected-mode no --appendonly yes --repl-diskless-sync-delay 0 --metrics-port 9121
      --cluster-enabled yes --cluster-node-timeout 5000 --shutdown-on-sigterm failover
      --cluster-seeds node:6379 --cluster-layout 3 1 --cluster-shared-state yes
      --cluster-secret ${SHOAL_SECRET:?put a random SHOAL_SECRET into .env beside this file}
    volumes: ["data:/data"]
    restart: unless-stopped
    stop_grace_period: 60s
    read_only: true
    cap_drop: [ALL]
    security_opt: ["no-new-privileges:true"]
    healthcheck:
      test: [CMD, shoal-health, --ready, "127.0.0.1:9121"]
      interval: 2s
      timeout: 3s
      start_period: 60s

volumes:
  data:
