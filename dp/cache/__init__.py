"""Caches a proxy's last accepted xDS configuration, so that Envoy can start while no control plane answers (ADR 36).

Envoy <--xDS--> Relay <--xDS--> a control plane
                  | the resources that Envoy accepted, which are replayed if no control plane answers
                Mirror <--> Cache <--> an encrypted file
"""
