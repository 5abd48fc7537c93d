# Tiny values for the bounds of state machines and their sessions.
# Even seeds of the trials that include this file draw from them.
include: replication.yaml
sim:
  bounds: {machines: tiny}
