"""The kinds that ship with zactor, a folder each. `zactor.plugins.registry` finds them.

Others have packages of this name, too: see `zactor.plugins.shipped`.
"""

from typing import TYPE_CHECKING

from zactor.plugins import shipped as _shipped

if not TYPE_CHECKING:
    __getattr__ = _shipped.attribute
