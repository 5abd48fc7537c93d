"""The extension points of the core. `seam.py` has the mechanism, and `shipped.py` the plugins that use it.

`lazy_names.py` lets the public modules name things of a platform that may be missing.
"""
