"""The order of an upgrade: replicas, then proxies. Both the replicas and the commands check it."""

from collections.abc import Iterable, Mapping
from typing import Any

from mesh.proxies.capabilities import UNKNOWN_RELEASE, own_release_of, parse_release
from mesh.wording import some_of

LAST_STEPS = (
    "upgrade any proxies that `raftmesh inspect outdated-proxies` lists, "
    "and then run `raftmesh cluster finish-upgrade`"
)


def newer_proxies_warning(
    replicas: Mapping[str, str], proxies: Iterable[tuple[str, Mapping[str, Any]]]
) -> str:
    """Return a warning about the proxies whose runner is of a newer release than a replica; "" if there are none.

    Args:
        replicas: The release of each member by its ID; "" if it is unknown.
        proxies: The name and the node metadata of each connected proxy.
    """
    releases = {name: parse_release(text) for name, text in replicas.items()}
    known = {name: release for name, release in releases.items() if release != UNKNOWN_RELEASE}
    if not known:
        return ""
    # A proxy may move to any replica.
    oldest = min(known.values())
    runners = [(name, own_release_of(metadata)) for name, metadata in proxies]
    newer = [name for name, release in runners if release > oldest]
    if not newer:
        return ""
    newest = max(release for _, release in runners)
    older = [f"{name} ({replicas[name]})" for name, release in sorted(known.items()) if release < newest]
    text = f"the runner of {some_of(sorted(newer))} is newer than raftmesh on {', '.join(older)}"
    harm = "a proxy's TCP ports are drained whenever it moves between an old and a new replica"
    remedy = "upgrade all replicas before any further proxy: `raftmesh docs howto/upgrade`"
    return f"{text}; {harm}; {remedy}"
