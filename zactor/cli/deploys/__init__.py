"""Releases in the commands `up`, `restart`, `start`, `runs` and `ps`. `zactor/upgrades/README.md` has the design."""
