"""The kinds that ship with zactor, a folder each. `zactor.registry` finds them.

Others have packages of this name, too: see `zactor.shipped`.
"""

from typing import TYPE_CHECKING

from zactor import shipped as _shipped

if not TYPE_CHECKING:
    __getattr__ = _shipped.attribute
