# The entities of entities-trial.yaml on long and narrow paths. One host stands behind such a link for good, and the seed
# draws more. For trials. Run with: zactor sim configs/trials/entities-paths-trial.yaml
include: entities-trial.yaml
name: entities-paths-trial
sim:
  workload: ./payments/clients.py:Customer
  paths:
    - {between: [{host: c}, "*"], delay: 40ms, bandwidth: 2Mbit/s}
  also: [far, narrow]
  bounds: real  # with a tiny window for each round trip, nothing could catch up in time
  sometimes: [snapshot_installed]
