"""What is installed until the next boot, so that the runner and the rules agree.

/run/raftmesh/transparent-proxy-NETWORK.json  the settings; NETWORK is the inode of the network namespace
"""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

import msgspec

from dp.errors import BadInput
from dp.transparent_proxy.settings import Settings
from raftstore.private_files import write_private

DIRECTORY: Final = Path("/run/raftmesh")


def path(namespace: str = "/proc/self/ns/net") -> Path:
    """Of the record for a network namespace."""
    return DIRECTORY / f"transparent-proxy-{os.stat(namespace).st_ino}.json"


def write(settings: Settings, uid: int) -> None:
    """Record the settings, with the UID instead of the user's name."""
    DIRECTORY.mkdir(mode=0o755, parents=True, exist_ok=True)
    write_private(path(), _encoded(settings, uid), mode=0o644, durable=False)


def matches(settings: Settings, uid: int) -> bool:
    """Whether these are the settings that are installed."""
    try:
        return path().read_bytes() == _encoded(settings, uid)
    except OSError:
        return False


def _encoded(settings: Settings, uid: int) -> bytes:
    return msgspec.json.encode(msgspec.structs.replace(settings, kuma_dp_user=str(uid)))


def remove() -> None:
    """Nothing is installed any more."""
    path().unlink(missing_ok=True)


def check_user() -> None:
    """Raises BadInput if rules are installed that exempt another user: Envoy's requests would come back to it."""
    try:
        installed = msgspec.json.decode(path().read_bytes(), type=Settings)
    except (OSError, msgspec.MsgspecError):
        return
    if installed.kuma_dp_user != str(os.geteuid()):
        raise BadInput(
            f"this host's traffic is redirected, except that of the UID {installed.kuma_dp_user}; run the proxy as "
            f"that user, or install the redirection with --kuma-dp-user {os.geteuid()}"
        )
