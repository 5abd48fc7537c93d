# What `bin/bench remote` measures: the same processes on a host, so that all they say is encrypted.
# Watch for: nothing; it is launched, asked, and taken down again.
include: plain.yaml
name: bench-keys
hosts:
  here: {address: 127.0.0.1}
