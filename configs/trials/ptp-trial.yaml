# Five clocks of which three can lead, and have the time from outside. Each shares a process with one who gives timestamps. For
# trials. Run with: zactor sim configs/trials/ptp-trial.yaml
name: ptp-trial
nodes:
  master:
    kind: ptp.clock
    replicas: 3
    links: {peers: &all [master, slave]}
    settings: {steers: true, announce: -2, sync: -3}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  slave:
    kind: ptp.clock
    replicas: 2
    links: {peers: *all}
    settings: {steers: true, announce: -2, sync: -3, slave_only: true}
    restart: *often
  stamper: {kind: ntp.stamper, replicas: 5, restart: *often}
processes:
  a: {nodes: [master/0, stamper/0]}
  b: {nodes: [master/1, stamper/1]}
  c: {nodes: [master/2, stamper/2]}
  d: {nodes: [slave/0, stamper/3]}
  e: {nodes: [slave/1, stamper/4]}
peer_timeout: 1s
sim:
  workload: ntp.workload
  clients: 6
  settings: {rest_ms: 100}
  steady: [master]
  ppm: 25
  without: [slow_disk, full_disk, fail_sync, misdirect, refuse]
  judges: [ptp.truth_inside, ntp.steps_are_logged, ntp.external_consistency]
  settles: [ptp.one_grandmaster]
