"""The name under which users of the client import `raftmesh_api` and its modules (docs/interfaces/client.md).

Both names refer to the same module objects, so a type is the same class under either name.
"""

import pkgutil
import sys
from importlib import import_module

import raftmesh_api

for module in pkgutil.walk_packages(raftmesh_api.__path__, "raftmesh_api."):
    sys.modules[module.name.replace("raftmesh_api", __name__, 1)] = import_module(module.name)
sys.modules[__name__] = raftmesh_api
