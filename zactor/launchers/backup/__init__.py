"""`save` and `restore`: the archive, the state snapshots of a running topology, and their transfer."""
