# Turns the manifests of a cluster into a single shard in durable mode. See docs/operations/single-shard.md.
# For Celery or Sidekiq, add the argument `--at-least-once-pops yes`, so that a failover loses no job.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
  - plain.yaml
  - primary.yaml
configMapGenerator:
  - name: shoal-primary
    files: [haproxy.cfg]
patches:
  - target: {kind: StatefulSet, name: shoal}
    patch: |-
      - {op: replace, path: /spec/replicas, value: 3}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-single-shard yes}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-replicas-vote yes}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-databases 16}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-durable-replicas 1}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-sentinel-port 26379}
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: sentinel, containerPort: 26379}}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-plain-port 6380}
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: plain, containerPort: 6380}}
      - op: add
        path: /spec/template/spec/topologySpreadConstraints/-
        value:
          topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: shoal}
  - target: {kind: Service, name: shoal}
    patch: |-
      - {op: add, path: /spec/ports/-, value: {name: sentinel, port: 26379, targetPort: sentinel}}
  - target: {kind: NetworkPolicy, name: shoal}
    patch: |-
      - {op: add, path: /spec/ingress/0/ports/-, value: {port: 26379}}
      - {op: add, path: /spec/ingress/0/ports/-, value: {port: 6380}}
  - target: {kind: Job, name: shoal-create}
    patch: |-
      - op: replace
        path: /spec/template/spec/containers/0/command
        value: [shoal, create, --single-shard, --if-needed, "--yes"]
      - op: replace
        path: /spec/template/spec/containers/0/args
        value: ["shoal-0.shoal-nodes:6379", "shoal-1.shoal-nodes:6379", "shoal-2.shoal-nodes:6379"]
