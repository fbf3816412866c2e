# Three primaries and a replica of each. See README.md.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - nodes.yaml
  - network.yaml
  - create.yaml
# The name of the ConfigMap includes a hash of the file, so a change restarts the pods one by one.
configMapGenerator:
  - name: shoal
    files: [shoal.conf]
images:
  - name: shoal
    newName: shoal  # your copy of the image
    newTag: latest
