"""Give a zone name to a running cluster that has so far been the zone `default` (ADR 191).

proposal.py       decides on a request, using the next three modules
transaction.py    the one transaction that stores the name and relabels all resources
checks.py         what must be corrected first, and what the operator should know
identities.py     the MeshIdentities whose trust domain every unnamed cluster has (ADR 192)
workers.py        how a worker follows the name, and refuses a setting that contradicts it
controller.py     relabels what a lagging replica writes afterwards
"""
