# The data of the embedded ClickHouse. kubectl delete -k deletes it too.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: tidemark-data
  namespace: tidemark
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests:
      storage: 10Gi
