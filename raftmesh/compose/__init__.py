"""Add the mesh to a user's Docker Compose application (ADR 195, 246), and test it under faults (ADR 245).

`raftmesh compose init`   project -> application -> overlay, with resources; image
in the containers         provisioning (the jobs), pod (a service's network and sidecar) -> firewall
`raftmesh compose test`   resilience -> faults -> docker_api
"""
