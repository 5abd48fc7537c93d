"""An event loop without a clock or sockets, whose order is the same in each run. Begin with `driven.py`."""
