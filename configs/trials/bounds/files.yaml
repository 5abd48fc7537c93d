# Tiny values for the bounds of the file system. Even seeds of the trials that include this file draw from them.
include: [machines.yaml, raft.yaml]
sim:
  bounds: {files: tiny}
