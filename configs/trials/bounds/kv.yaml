# Tiny values for the bounds of the key-value store. Even seeds of the trials that include this file draw from them.
include: machines.yaml
sim:
  bounds:
    nodes.kv.backlog.CHANGES_MAX: [16, 64]
    nodes.kv.backlog.CHANGES_SIZE_MAX: [2000, 8000]
    nodes.kv.backlog.STRIDE: [1, 3]
    nodes.kv.items.BLOCK_ITEMS: [1, 2]
    nodes.kv.items.UNWEIGHED_MAX: [0, 2]
    nodes.kv.snapshots.PART_SIZE: [1, 300]
    nodes.kv.watches.ANSWER_CHANGES_MAX: [1, 2]
    nodes.kv.watches.ANSWER_SIZE: [1, 100]
    nodes.kv.watches.PART_SIZE: [1, 60]
    nodes.kv.watches.SCAN_MAX: [1, 2, 5]
