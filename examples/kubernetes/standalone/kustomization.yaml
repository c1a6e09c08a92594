# kubectl apply -k standalone installs the base with an embedded ClickHouse and a policy.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - ../base
  - volume.yaml
images:
  - name: tidemark
    newName: tidemark # replace with your image, and add newTag
configMapGenerator:
  - name: tidemark
    namespace: tidemark
    files: [policy.yaml]
    options:
      disableNameSuffixHash: true # the server reloads the file, and needs no restart
patches:
  - path: server.yaml
  # For an image that was loaded onto the nodes.
  - target:
      kind: Deployment
    patch: |
      - op: add
        path: /spec/template/spec/containers/0/imagePullPolicy
        value: IfNotPresent
