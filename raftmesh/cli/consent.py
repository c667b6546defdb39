"""The consent that a command needs before it does harm: a reply at a terminal, or --yes in a script."""

import sys

from raftmesh.cli.errors import CommandError, HarmfulWrite
from raftmesh.cli.output import is_terminal


def can_ask() -> bool:
    """Return whether a question can be answered, which it cannot if documents are piped in."""
    return sys.stdin is not None and is_terminal(sys.stdin) and is_terminal(sys.stderr)


def require_consent(question: str, refusal: str) -> None:
    """Return if the user agrees at a terminal.

    Raises:
        HarmfulWrite: There is no terminal. `refusal` is its message.
        CommandError: The user has declined.
    """
    if not can_ask():
        raise HarmfulWrite(refusal)
    print(f"{question} [y/N] ", end="", file=sys.stderr, flush=True)
    if sys.stdin.readline().strip().lower() not in ("y", "yes"):
        raise CommandError("cancelled; this change was not made. To make it without a prompt, use --yes")
