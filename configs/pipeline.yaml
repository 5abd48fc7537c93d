# A reader has its lines parsed behind a balancer, and publishes the readings: to a counter, to an alarm that is too
# slow, and to any program (run pipeline.py with the Python that has zactor).
# Watch for: `lost` names what the alarm misses, and the reader never restarts, whichever other node you kill.
# Parsers and counter are durable: kill them while feed.py runs, and its counts are exact.
name: pipeline
nodes:
  reader:
    kind: ./pipeline.py:Reader
    links: {parsers: parsers}
    keep: {readings: each key}
  parsers: {kind: balancer.broker, links: {workers: parser}, restart: {backoff: 100ms..1s, limit: 100 in 60s}}
  parser: {kind: ./pipeline.py:Parser, replicas: 2, restart: {backoff: 100ms..1s, limit: 100 in 60s}}
  counter:
    kind: ./pipeline.py:Counter
    subscribe: reader.readings
    restart: {backoff: 100ms..1s, limit: 100 in 60s}
  alarm:
    kind: ./pipeline.py:Alarm
    subscribe: {reader.readings: room.*}
    mailbox: 20
    restart: {backoff: 100ms..1s, limit: 100 in 60s}
try:
  - zactor top
  - zactor ask counter Total
  - zactor kill counter
  - zactor state get counter
  - zactor lost
  - zactor trace Reading
