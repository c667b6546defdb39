"""Implements a transactional key-value store that is replicated with Raft, and knows nothing about meshes.

Begin with port.py and types.py for its interface, then replica/core.py for how its parts fit together (see also
docs/design/README.md).
"""
