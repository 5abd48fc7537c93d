"""The commands of `zactor`, a module for one or a few. `zactor.cli.main` imports each when it is called."""
