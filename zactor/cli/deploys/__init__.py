"""Releases in the commands `up`, `restart`, `start`, `runs` and `ps`. `zactor/deploys/README.md` has the design."""
