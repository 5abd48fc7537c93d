"""The page of the runs of workflows, in `zactor view`. Begin with `runs_page`."""
