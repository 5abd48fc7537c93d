name: bench-ptp-slave
nodes:
  slave: {kind: ptp.clock, settings: {interface: eth1, slave_only: true, steers: true, sync: -3}}
  watch: {kind: "../watch.py:Watch"}
processes: {all: {nodes: [slave, watch]}}
