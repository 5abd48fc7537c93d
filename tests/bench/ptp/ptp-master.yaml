name: bench-ptp-master
nodes:
  master: {kind: ptp.clock, settings: {interface: eth1, priority1: 1, sync: -3}}
