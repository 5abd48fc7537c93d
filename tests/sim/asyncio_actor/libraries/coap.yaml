name: coap
nodes:
  site: {kind: ./coap.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./coap.py:Client
