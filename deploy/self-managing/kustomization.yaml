# The manifests of a cluster, without the Job: the pods form it and keep it. See ../kubernetes/README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../kubernetes
  - plain.yaml
patches:
  - target: {kind: StatefulSet, name: shoal}
    patch: |-
      # Keep the number of pods here. After `kubectl scale`, an apply without --server-side goes back to it.
      - {op: replace, path: /spec/replicas, value: 6}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-layout 3 1}
      # The service omits pods that have no address. While one of the named pods is missing, no cluster is bootstrapped.
      - op: add
        path: /spec/template/spec/containers/0/args/-
        value: --cluster-seeds shoal-nodes:6379 shoal-0.shoal-nodes:6379 shoal-1.shoal-nodes:6379 shoal-2.shoal-nodes:6379
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-shared-state yes}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-whole-databases yes}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-databases 16}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-require-full-coverage no}
      - {op: add, path: /spec/template/spec/containers/0/args/-, value: --cluster-plain-port 6380}
      - {op: add, path: /spec/template/spec/containers/0/ports/-, value: {name: plain, containerPort: 6380}}
  - target: {kind: NetworkPolicy, name: shoal}
    patch: |-
      - {op: add, path: /spec/ingress/0/ports/-, value: {port: 6380}}
  - patch: |-
      {$patch: delete, apiVersion: batch/v1, kind: Job, metadata: {name: shoal-create}}
