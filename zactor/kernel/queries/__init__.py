"""Questions that a kernel answers without an actor, for `ps`, balancers and clients.

`inspection.py` reports the state and the counters of each actor. `describing.py` and `descriptions.py` are about the
messages that a node accepts. `work.py` and `activity.py` answer `zactor why`. `machine_steps.py` times the
calls of a state machine for `inspection.py`.
"""

__wire__ = "kernel"
