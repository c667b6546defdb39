"""Read a mesh through the API, for commands that check what a write will do to its proxies."""

from mesh.documents.codec import decode
from mesh.view import View
from raftmesh.client.client import Client


def view_of(client: Client, mesh: str, *kinds: str) -> View:
    """Return a Mesh, its Dataplanes, and its resources of these kinds. Raises CommandError."""
    client.index()  # the replica must not be behind
    documents = [client.get("Mesh", mesh).document]
    for kind in ("Dataplane", *kinds):
        documents += client.list(kind, mesh=mesh)
    return View.of(map(decode, documents))
