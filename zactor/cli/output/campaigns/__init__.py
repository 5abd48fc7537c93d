"""Prints a campaign of `zactor sim` as it runs. `zactor.trials.campaigns` does the work."""
