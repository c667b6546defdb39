"""Applies the copies that another cluster sends to the local log, whichever protocol has decoded them (ADR 87).

batch       checks each copy, runs the hooks of its kind, and builds the conditional transactions
deletions   decides which of the resources that a source lacks are held for the operator
lists       follows a source that sends a complete list of each kind and then changes, as Kuma does
writer      submits what `lists` decides, and remembers what was refused or held
retired     recognizes a restore of such a source

A link between clusters of raftmesh has its own way to learn what changed (kds/events), and uses the first two.
"""
