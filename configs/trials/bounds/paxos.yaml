# Tiny values for the bounds of Paxos. Even seeds of the trials that include this file draw from them.
include: replication.yaml
sim:
  bounds: {paxos: tiny}
