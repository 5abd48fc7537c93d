# Tiny values for the bounds of Raft. Even seeds of the trials that include this file draw from them.
include: replication.yaml
sim:
  bounds: {raft: tiny}
