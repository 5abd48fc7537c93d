"""Draws and causes the faults of a simulation, and the procedures of its operator."""
