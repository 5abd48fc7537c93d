# Tiny values for the bounds of Paxos. Even seeds of the trials that include this file draw from them.
include: replication.yaml
sim:
  bounds:
    nodes.paxos.configs.ALPHA: [2, 3, 4]
    nodes.paxos.core.ACCEPT_SIZE_MAX: [1, 200]
    nodes.paxos.regrouping.BEHIND_MAX: [2, 8]
