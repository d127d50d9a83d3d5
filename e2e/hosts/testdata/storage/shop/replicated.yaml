volumes:
  data:
    x-cluster: { replicas: 2, size: 256MB }
