"""CA rotations and identity migrations, which the leader carries out in acknowledged steps (ADR 39, ADR 175).

initial_steps   turns a request into a rollout from an old issuer to a new one
blockers        finds what the rollout would break
steps           computes the resources of each step
waiting         finds the proxies, zones and resources that a step waits for
kubernetes      finds the objects that the operator must apply in Kubernetes
runs            reads and writes the control state: author, pause, skipped proxies
actions         start, pause, resume and abort, as users request them
controller      writes the next step on the leader
status          describes all of this for the API

Switching mTLS on or off (mtls_rollout) needs no request, but waits for the same acknowledgements.
"""
