name: ftp
nodes:
  site: {kind: ./ftp.py:Site}
sim:
  clients: 2
  for: 25s
  allow: [ConnectionResetError]  # the server leaves it unread if both connections of a transfer are reset
  workload: ./ftp.py:Client
