# Tiny values for the bounds of journals. Even seeds of the trials that include this file draw from them.
include: kernel.yaml
sim:
  bounds: {journals: tiny}
