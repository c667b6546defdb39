"""Run real replicas, Envoys and applications for tests, each on a machine of its own.

A machine is a network namespace, so everything uses its default ports. A test with the marker `isolated` gets a
`MeshHarness` from the fixture `harness`; CONTRIBUTING.md has an example.

The faults of replicas (chaos/processes), the attacks (chaos/hostile), the outage scenarios (chaos/outages),
the pairwise tests (tests/pairwise) and the differential suite (tests/applications) are built on it.
Other tests that need a namespace get it here, too.
"""
