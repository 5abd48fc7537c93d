# Tiny values for the bounds of Raft. Even seeds of the trials that include this file draw from them.
include: replication.yaml
sim:
  bounds:
    nodes.raft.membership.BEHIND_MAX: [2, 8]
    nodes.raft.progress.PROBE_SIZE_MAX: [1, 200]
