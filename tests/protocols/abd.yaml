name: abd
vars: {bug: none}
nodes:
  replica: {kind: ./abd.py:Replica, replicas: 3, settings: {bug: "${bug}"}}
sim:
  workload: ./abd.py:RegisterClient
  judges: [linearizable]
