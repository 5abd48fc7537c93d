name: paxos
vars: {bug: none}
nodes:
  legislator: {kind: ./paxos.py:Legislator, replicas: 3, settings: {bug: "${bug}"}}
sim:
  workload: ./paxos.py:PaxosClient
  judges: [linearizable, ./paxos.py:Agreement]
