"""Pairwise combinations of policies, protocols and mesh settings, judged by real requests.

Worlds share their control planes, and run side by side in one event loop. The cases of one world run one after the
other, because many policies affect a whole proxy. The counters of the zone proxies show that a case took its path. No
request is retried. After the last case, no control plane may list an error or a warning for the mesh.

Without a Kubernetes cluster, the zone `west` stands in for one: its MeshServices have a namespace, and its admission
is patched to store the role `producer`. With one, each Kuma version has a cluster of its own, because their CRDs
differ.

Proxyless gRPC is no dimension, because its clients are processes with a gRPC library. tests/integration/proxyless
crosses it with the other features.
"""
