"""The kinds that ship with zactor, a folder each. `zactor.topology.plugins.registry` finds them.

Others have packages of this name, too: see `zactor.topology.plugins.shipped`.
"""

from typing import TYPE_CHECKING

from zactor.topology.plugins import shipped as _shipped

if not TYPE_CHECKING:
    __getattr__ = _shipped.attribute
