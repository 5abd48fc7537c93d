# A small file system whose servers are unequally full, since a host is away for so long that its copies are made elsewhere:
# when it is back, copies move to it. For trials. Run with: zactor sim configs/trials/moving-trial.yaml
include: bounds/files.yaml
name: moving-trial
hosts:
  a: {address: 10.0.0.1}
  b: {address: 10.0.0.2}
  c: {address: 10.0.0.3}
nodes:
  metadata:
    kind: files.metadata
    replicas: 3
    hosts: [a, b, c]
    links: {servers: store}
    settings: {chunk_size: 384KiB, lease: 2s, survey_every: 300ms, repair_after: 2s, snapshot_bytes: 16KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  store:
    kind: files.server
    replicas: 5
    hosts: [a, b, b, c, c]
    settings: {segment_size: 256KiB, scrub_every: 5s, capacity: 5MiB}
    restart: *often
peer_timeout: 1s
sim:
  workload: files.workload
  clients: 5
  settings: {folders: 20, rest_ms: 20}
  damage: {store: 1}
  judges: [linearizable, files.is_sound]
  settles: [files.is_whole]
  allow:
    - late_faults  # only a seed that has tested too little goes on until the last faults
nemesis:
  - {at: 2s, do: slow, host: a, for: 20s, by: 10ms}  # so that there is always a copy in progress
  - {at: 3s, do: partition, host: b, for: 6s}
  - {at: 13s, do: power, host: c, writing: true}
  - {at: 15s, do: kill, host: b}
  - {at: 17s, do: partition, host: c, for: 6s}
  # A seed with slow disks goes on until it has enough operations. With fast disks the clients mostly rest, so the faults
  # above may all miss their operations. Each `slow` below comes while clients wait for a host that was just cut off.
  - {at: 29s, do: partition, host: b, for: 6s}
  - {at: 29.8s, do: slow, host: a, for: 5s, by: 10ms}
  - {at: 43s, do: partition, host: c, for: 6s}
  - {at: 43.8s, do: slow, host: a, for: 5s, by: 10ms}
  - {at: 57s, do: partition, host: b, for: 6s}
  - {at: 57.8s, do: slow, host: a, for: 5s, by: 10ms}
  - {at: 71s, do: partition, host: c, for: 6s}
  - {at: 85s, do: partition, host: b, for: 6s}
  - {at: 99s, do: partition, host: c, for: 6s}
