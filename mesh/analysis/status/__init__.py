"""The computed status of policies, routes and gateways: what they affect, and why they have no effect (ADR 99)."""
