"""The commands that change a topology: they read the flags, follow `zactor.deploys.planning`, and print."""
