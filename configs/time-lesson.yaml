# Whom do you believe when clocks disagree? Three servers, and one of them lies by 40 ms. A pupil asks them all, draws an
# interval for each answer, and believes where most of them meet (Marzullo 1984; RFC 5905, 11.2.1). Watch for: the liar
# becomes a `falseticker`; when an honest server is cut off, two are left that contradict each other, so nobody is
# believed (clock_holdover), until it is back. Another seed has other delays and clocks.
# Run with: zactor sim configs/time-lesson.yaml --seed 1 --story | grep -v operation_
#  or with: zactor up configs/time-lesson.yaml, and then what it suggests to try
name: time-lesson
nodes:
  honest: {kind: ntp.server, replicas: 2}
  liar: {kind: ntp.server, settings: {offset: 40ms}}
  pupil: {kind: ntp.client, links: {servers: [honest, liar]}, settings: {steers: true}}
  stamper: {kind: ntp.stamper}
processes:
  school: {nodes: [pupil, stamper]}
sim:
  workload: ntp.workload
  clients: 2
  settings: {rest_ms: 100}
  judges: [ntp.truth_inside]
nemesis:
  - {at: 1s, do: drift, node: pupil, ppm: 20}
  - {at: 5800ms, do: slow, between: [stamper, "*"], by: 250ms, for: 200ms}
  - {at: 6s, do: partition, between: [honest/0, pupil], for: 12s}
try: ["zactor time status", "zactor logs", "zactor stop honest/0", "zactor start honest/0"]
