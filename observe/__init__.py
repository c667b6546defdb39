"""The extension that observes the calls between services, explains their failures, and undoes harmful changes.

The core (`cp`) does not import this package. Without it, a control plane still stores resources, configures proxies and
syncs zones, but it lacks the routes below `api/`, and refuses a write that asks for a guard.

extension.py  declares everything that this package adds to a worker; start here
reviewer.py   reviews and guards the writes of the API
traffic/      counts the calls between services, from the reports of proxies
drains/       predicts and counts the connections that a change closes
tap/          streams single requests to a user
diagnosis/    computes the list of problems, and the consequences of a write
guards/       undoes a change that makes calls worse, and runs canaries
zones/        lets Global query its zones for their traffic
api/          the HTTP routes of all of these
"""
