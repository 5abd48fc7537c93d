# Tiny values for the bounds of replicated logs. Even seeds of the trials that include this file draw from them.
include: journals.yaml
sim:
  bounds:
    zactor.replication.batches.BULK_SIZE: [100, 1000]
    zactor.replication.inflight.FIRST_SIZE: [100, 600]
    zactor.replication.inflight.INFLIGHT_MAX: [1, 2, 4]
    zactor.replication.inflight.INFLIGHT_SIZE_MAX: [300, 2000]
    zactor.replication.logfiles.PART_SIZE_MAX: [1, 300]
    zactor.replication.snapshot_transfer.CHUNK_SIZE: [500, 2000]
    zactor.replication.snapshots.READ_SIZE: [300, 2000]
