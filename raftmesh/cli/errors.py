"""The error that ends a command with exit status 1; printed as `Error: …`, as kumactl does.

It is the base class of the client's errors, so a command handles its own and those of its requests alike.
"""

from raftmesh.client.errors import Error as CommandError

__all__ = ["CommandError", "HarmfulWrite"]


class HarmfulWrite(CommandError):
    """A command would do harm, and no prompt is possible. Scripts recognize this by the exit status."""

    exit_code = 6
