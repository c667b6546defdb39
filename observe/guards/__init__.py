"""Automatic rollback: a guard watches the calls after a change, and undoes the change if they get worse.

A guard is a record that is committed together with its change, so it survives a change of leader. A canary is a guard
that shifts traffic to a new version in steps.

It is no kind of resource, which would be copied to zones, exported and edited. Its plan holds the baseline and the
previous contents, because the history is compacted. The undo has its author's rights, or a user who was locked out
could still change the mesh. Secrets cannot be guarded, because an undo could bring back a revoked token or key.

Without evidence a change stays, or guards would be useless for a service with little traffic. A canary goes back
instead, because nobody has asked for a partial share to stay.

preparation.py  selects the calls to watch, and measures their baseline before the write
start.py        adds the guard to the write's transaction
controller.py   follows the running guards on the leader
verdict.py      decides whether a change is harmful
canary.py       plans the steps of a canary
"""
