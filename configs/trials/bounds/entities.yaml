# Tiny values for the bounds of entities and workflows. Even seeds of the trials that include this file draw from them.
include: [durable.yaml, raft.yaml]
sim:
  bounds: {entities: tiny}
