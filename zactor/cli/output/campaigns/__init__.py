"""The parts of `zactor sim`: runs seeds, keeps their failures, and sums a campaign up."""
