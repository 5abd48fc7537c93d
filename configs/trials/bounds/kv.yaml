# Tiny values for the bounds of the key-value store. Even seeds of the trials that include this file draw from them.
include: machines.yaml
sim:
  bounds: {kv: tiny}
