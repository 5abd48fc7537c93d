"""Sets the interpreter of a process up for actors: arguments, garbage, subprocesses and the end."""
