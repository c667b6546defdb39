"""Cache the results of pure functions of the view, and recompute only those whose inputs have changed.

These functions are called derivations, and incremental.py explains the design.
"""

from xds.engine.derivation import Context, Derivation, Query, derivation
from xds.engine.errors import Cycle, DerivationFailed, EngineBusy
from xds.engine.incremental import Engine
from xds.engine.node import Reads

__all__ = [
    "Context",
    "Cycle",
    "Derivation",
    "DerivationFailed",
    "Engine",
    "EngineBusy",
    "Query",
    "Reads",
    "derivation",
]
