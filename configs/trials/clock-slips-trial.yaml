# Operators set the clocks of a time server and of a grandmaster, by less and by more than step_max allows. One has misspelt
# a host, and one a domain. No clock may jump without a word, or say `synced` against the answers of its source.
# For trials. Run with:
# zactor sim configs/trials/clock-slips-trial.yaml
name: clock-slips-trial
nodes:
  time:
    kind: ntp.server
    settings: {listen: "udp://127.0.0.1:12300"}
    restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}
  near: {kind: ntp.client, links: {servers: time}, settings: {steers: true, step_max: 1s, poll_max: 1s}, restart: *often}
  named:
    kind: ntp.client
    settings: {hosts: ["localhost:12300", "lcoalhost:12300"], agree: 1, poll: 500ms, poll_max: 1s, steers: true, step_max: 1s}
    restart: *often
  master: {kind: ptp.clock, links: {peers: [slave, astray]}, settings: {steers: true, announce: -2, sync: -3}, restart: *often}
  slave:
    kind: ptp.clock
    links: {peers: master}
    settings: {steers: true, announce: -2, sync: -3, slave_only: true, step_max: 1s}
    restart: *often
  astray: {kind: ptp.clock, links: {peers: master}, settings: {slave_only: true, domain: 1}, restart: *often}
  stamper: {kind: ntp.stamper, replicas: 4, restart: *often}
processes:
  a: {nodes: [near, stamper/0]}
  b: {nodes: [named, stamper/1]}
  c: {nodes: [master, stamper/2]}
  d: {nodes: [slave, stamper/3]}
peer_timeout: 1s
sim:
  workload: ntp.workload
  clients: 6
  settings: {rest_ms: 100}
  ppm: 25
  also: [wrong_clock]
  without: [slow_disk, full_disk, fail_sync, misdirect, refuse, lose, double, reorder]
  sometimes: [clock_stepped, clock_panic, machine_clock_jumped, host_resolved, host_unresolved]
  judges: [ntp.steps_are_logged, ntp.synced_is_confirmed]
