"""Generate MeshServices and Workloads from Dataplanes, and give destinations their addresses, host names and statuses.

Kuma's generators are timers that read everything every few seconds. These are derivations on the engine
that xDS uses: an event runs the derivations that read it, and only different results are written.

    services.py    MeshServices of the services that inbounds are tagged with
    hostnames.py   which host names HostnameGenerators give to which service
    proxies.py     counts of the proxies behind a service, and the Workloads of the label kuma.io/workload
    statuses.py    the status of each destination
    addresses.py   virtual addresses
    controller.py  runs them on the replica that leads, and writes
"""
