"""A member's log and snapshots on disk, and the transfer of a snapshot to a peer."""
