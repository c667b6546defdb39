"""Print policies by attachment point, as kumactl prints the responses of Kuma's legacy inspection API.

`inspect meshtimeout slow` shows proxies, and where in each the policy applies.

A sidecar has inbounds, outbounds, services and itself; a builtin gateway has listeners, with hosts, routes and
the services behind them.
"""

from collections.abc import Iterator, Mapping, Sequence
from typing import Any

type Document = Mapping[str, Any]
HEADING = "Affected data plane proxies:\n\n"
_SERVICE_TAG = "kuma.io/service"


def affected_text(page: Document) -> str:
    """Return the proxies that a policy selects, each with the attachments where it applies."""
    return HEADING + "".join(_affected(item) for item in page.get("items") or ())


def _affected(item: Document) -> str:
    if "listeners" in item:
        name, attached = item["gateway"]["name"], list(_listeners(item["listeners"]))
    else:
        name, attached = item["dataplane"]["name"], _titles(item.get("attachments") or ())
    lines = "".join(f"    {title}\n" for title in attached)
    return f"  {name}:\n{lines}\n" if lines else f"  {name}\n\n"


def _titles(attachments: Sequence[Document]) -> list[str]:
    """One title per attachment; none if the policy applies to the whole proxy only."""
    if [attachment["type"] for attachment in attachments] == ["dataplane"]:
        return []
    return [_title(attachment) for attachment in attachments]


def _title(attachment: Document) -> str:
    kind, name, service = (attachment.get(key) or "" for key in ("type", "name", "service"))
    if kind in ("inbound", "outbound"):
        return f"{kind} {name}({service})"
    return f"{kind} {name}".rstrip()


def _listeners(listeners: Sequence[Document]) -> Iterator[str]:
    for listener in listeners:
        yield f"listener ({listener['protocol']}:{listener['port']}):"
        for host in listener.get("hosts") or ():
            yield f"  {host['hostName']}:"
            for route in host.get("routes") or ():
                yield f"    {route['route']}:"
                for destination in route.get("destinations") or ():
                    yield f"      service {destination.get(_SERVICE_TAG, '')}"
