# The file system of files-trial.yaml on long and narrow paths. One file server and one client stand behind such a link
# for good, and the seed draws more. For trials. Run with: zactor sim configs/trials/files-paths-trial.yaml
include: files-trial.yaml
name: files-paths-trial
nodes:
  metadata:
    settings: {lease: 8s}
peer_timeout: 5s
sim:
  workload: files.workload
  paths:
    - {between: [store/0, "*"], delay: 75ms, bandwidth: 2Mbit/s}
    - {between: ["@client-0", "*"], delay: 20ms, bandwidth: 2Mbit/s}
  also: [far, narrow]
  bounds: real  # with a tiny window for each round trip, nothing could catch up in time
  sometimes: [chunk_copied, server_lost]
