"""The token of a proxy: given or obtained with a join token, renewed, and kept across restarts (ADR 59).

token file or join token --> Credential <--renewal--> a control plane
                               |     |
     Envoy <-- WORK_DIR/current.token     the state file, for the next runner
"""
