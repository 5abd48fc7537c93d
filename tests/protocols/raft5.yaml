include: raft.yaml
name: raft5
nodes:
  server: {replicas: 5}
