name: raft
vars: {bug: none}
nodes:
  server: {kind: ./raft.py:Server, replicas: 3, settings: {bug: "${bug}"}}
sim:
  workload: ./raft.py:RaftClient
  judges: [linearizable, ./raft.py:RaftSafety]
