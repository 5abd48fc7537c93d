name: modbus
nodes:
  site: {kind: ./modbus.py:Site}
sim:
  clients: 1
  for: 20s
  workload: ./modbus.py:Client
