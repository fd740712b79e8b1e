apiVersion: storage.k8s.io/v1
kind: StorageClass
metadata:
  name: lab
  annotations: { storageclass.kubernetes.io/is-default-class: "true" }
provisioner: lab.example/folders
allowVolumeExpansion: true
