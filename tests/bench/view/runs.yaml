name: bench-runs
nodes:
  waiters: {kind: "../../view/parcels.py:Waiter", replicas: 2}
