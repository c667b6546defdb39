"""The effects of policies on drafts: one module for each kind, which registers its functions with hooks.py.

All modules of this package are imported with it, so the hooks are complete wherever they are used (ADR 88).
"""

import pkgutil
from importlib import import_module

for _module in pkgutil.iter_modules(__path__, f"{__name__}."):
    import_module(_module.name)
