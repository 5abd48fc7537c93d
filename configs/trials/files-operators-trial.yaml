# A small file system in the hands of operators: folders are lost or replaced by older copies, servers are drained and
# come back, replicas go up and down, one metadata server is recovered, saves are restored. For trials.
# Run with: zactor sim configs/trials/files-operators-trial.yaml
include: bounds/files.yaml
name: files-operators-trial
nodes:
  metadata:
    kind: files.metadata
    replicas: 3
    links: {servers: store}
    settings:
      chunk_size: 384KiB
      lease: 2s
      survey_every: 300ms
      repair_after: 2s
      snapshot_bytes: 16KiB
      heartbeat: 100ms
      election_timeout: 300ms
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  store:
    kind: files.server
    replicas: 4
    settings: {segment_size: 256KiB, scrub_every: 0s}
    restart: *often
peer_timeout: 1s
sim:
  workload: files.workload
  clients: 3
  settings: {folders: 6, rest_ms: 200, rewinds: true, shares: true}
  replicas: {store: 3..5}
  operators:
    store: [lose_folder, old_folder, remove, replicas]
    metadata: [lose_folder, old_folder, remove, replicas, recover, restore]
  without: [step]  # inodes go on above the time of day, which must not go back
  sometimes: [store_replaced, folder_behind, folder_complete, chunk_copied, goes_on_alone, state_restored]
  judges: [linearizable, files.keeps_copies]
  settles: [files.is_whole]
