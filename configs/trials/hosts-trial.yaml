# A file system on three hosts. What fails with host b fails for three file servers at once, and their disk is ruined twice;
# no file is lost, since each has a copy on another host. For trials. Run with: zactor sim configs/trials/hosts-trial.yaml
include: bounds/files.yaml
name: hosts-trial
hosts:
  a: {address: 10.0.0.1}
  b: {address: 10.0.0.2}
  c: {address: 10.0.0.3, zone: rack-2}
nodes:
  metadata:
    kind: files.metadata
    links: {servers: store}
    settings: {chunk_size: 384KiB, lease: 2s, survey_every: 300ms, repair_after: 2s, snapshot_bytes: 16KiB}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  store:
    kind: files.server
    replicas: 4
    hosts: [b, b, b, c]
    settings: {segment_size: 256KiB, scrub_every: 5s}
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
    - late_faults  # only a seed with slow disks goes on until the last faults
nemesis:
  - {at: 2s, do: slow, host: a, for: 13s, by: 20ms}  # so that there is always somebody who waits for an answer
  - {at: 3s, do: power, host: b, writing: true}
  - {at: 6s, do: rot, host: b, times: 1000}
  - {at: 8s, do: pause, host: b, for: 500ms}
  - {at: 12s, do: step, host: c, by: -2s}
  # A server does not start with both its `volume` files damaged. A round of scrubbing has rewritten them by now.
  - {at: 13s, do: kill, host: b}
  - {at: 14s, do: rot, host: b, times: 1000}
  - {at: 17s, do: partition, zone: rack-2, for: 3s}  # meanwhile both copies are put on b, and are spread later
  # A seed with slow disks goes on until it has enough operations.
  - {at: 26s, do: kill, host: b}
  - {at: 32s, do: power, host: b, writing: true}
