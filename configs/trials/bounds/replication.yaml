# Tiny values for the bounds of replicated logs. Even seeds of the trials that include this file draw from them.
include: journals.yaml
sim:
  bounds: {replication: tiny}
