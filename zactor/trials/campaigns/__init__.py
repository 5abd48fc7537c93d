"""A campaign of `zactor sim`: runs the seeds, keeps their failures, and sums them up."""
