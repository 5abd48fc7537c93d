"""Trials that write a run's folder: `chaos` on real processes, and a simulation with its recordings."""
