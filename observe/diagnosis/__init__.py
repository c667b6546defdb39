"""The diagnosis that needs a control plane: its settings, its replicas, or the reported traffic (ADR 174).

analyzers/        the analyzers of a cluster's state, and of one replica; inputs.py has their arguments
runner.py         runs them, together with the analyzers of mesh/analysis
calls/            finds the root causes of failing calls
incremental/      keeps intermediate results, so that only changed inputs cost time
diagnostician.py  gathers the evidence for both, and keeps the list of problems
consequences.py   the warnings of a write that need the whole view, or the traffic
"""
