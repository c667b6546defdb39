"""The last configuration of a proxy, for an Envoy that starts while all control planes are away (ADR 36).

Envoy <--xDS--> Relay <--xDS--> a control plane
                  | what Envoy accepted; it is sent again if no control plane answers
                Mirror <--> Cache <--> an encrypted file
"""
