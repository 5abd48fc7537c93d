name: bench-machines
nodes:
  typed: {kind: raft.peer, replicas: 3, settings: {machine: "./counters.py:Typed"}}
  bytes: {kind: raft.peer, replicas: 3, settings: {machine: "./counters.py:OnBytes"}}
  large: {kind: raft.peer, replicas: 3, settings: {machine: "./counters.py:Large"}}
