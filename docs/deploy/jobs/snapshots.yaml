# For the encrypted etcd snapshots that `apply` takes before risky changes.
apiVersion: v1
kind: PersistentVolumeClaim
metadata:
  name: snapshots
spec:
  accessModes: [ReadWriteOnce]
  resources:
    requests: {storage: 10Gi}
