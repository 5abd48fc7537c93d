# Tiny values for the bounds of durable actors. Even seeds of the trials that include this file draw from them.
include: journals.yaml
sim:
  bounds: {durable: tiny}
