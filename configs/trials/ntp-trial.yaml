# Servers of the time of which two lie and one is only roughly right, clients that serve others, and clocks that drift and were
# never right. For trials. Run with:
# zactor sim configs/trials/ntp-trial.yaml
name: ntp-trial
clock: {source: [time, relay, rough, near-liar, far-liar]}
nodes:
  time: {kind: ntp.server, replicas: 3, restart: &often {when: failure, backoff: 50ms..500ms, limit: 20 in 60s}}
  relay: {kind: ntp.client, links: {servers: time}, restart: *often}
  leaf: {kind: ntp.client, links: {servers: relay}, restart: *often}
  rough: {kind: ntp.server, settings: {offset: 2ms, dispersion: 2500us}, restart: *often}
  near-liar: {kind: ntp.server, settings: {offset: 3ms}, restart: *often}
  far-liar: {kind: ntp.server, settings: {offset: 300ms}, restart: *often}
  stamper: {kind: ntp.stamper, replicas: 3, restart: *often}
peer_timeout: 1s
sim:
  workload: ntp.workload
  clients: 6
  settings: {rest_ms: 100}
  steady: [time, rough, near-liar, far-liar]
  ppm: 25
  without: [slow_disk, full_disk, fail_sync, misdirect, refuse]
  sometimes: [clock_synced, clock_holdover, falseticker]
  judges: [ntp.truth_inside, ntp.steps_are_logged, ntp.external_consistency]
