apiVersion: v1
kind: PersistentVolumeClaim
metadata: { name: bank-backups }
spec:
  accessModes: [ReadWriteOnce]
  resources: { requests: { storage: 1Gi } }
