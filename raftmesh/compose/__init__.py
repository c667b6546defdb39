"""The mesh for a user's own Docker Compose application (ADR 195), and its failure scenarios (ADR 196).

`raftmesh compose init`   project -> application -> overlay, with resources; image
in the containers         provisioning (the jobs), pod (a service's network and sidecar)
`raftmesh compose test`   scenarios -> faults -> docker_api
"""
