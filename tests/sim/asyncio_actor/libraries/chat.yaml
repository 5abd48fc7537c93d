name: chat
nodes:
  room: {kind: ./chat.py:Room}
sim:
  strict: true
  workload: ./chat.py:Guest
