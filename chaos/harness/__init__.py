"""The one harness for tests with real processes: replicas, Envoys and applications, each on a machine of its own.

A machine is a network namespace, so everything uses its default ports. Run a test inside `isolation.isolated`, which
ends all its processes and networks with it:

    async with Network(0) as network:
        harness = MeshHarness(directory, network)
        cluster = await harness.cluster(size=3)
        await harness.mesh(cluster)
        backend = await harness.proxy(cluster, "backend-1")
        web = await harness.proxy(cluster, "web-1", calls=["backend"])
        traffic = await harness.traffic(web, "backend", backend)
        await (await cluster.leader()).kill()
        await traffic.served_by(backend)
        assert not traffic.failures()
        await harness.close()

The outage scenarios (chaos/outages), the pairwise tests (tests/pairwise) and the differential suite
(tests/applications) are built on it.
"""
