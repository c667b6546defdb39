"""Finds what is wrong with a configuration (ADR 174).

registry.py      how an analyzer is declared; start here
analyzers/       the analyzers that need only resources; observe/diagnosis has those that need a control plane
runner.py        runs analyzers on a write, or on all stored resources
status/          the status of a policy: the proxies that it affects, and its diagnostics
codes.py         the severity and remedy of each diagnostic code
topology.py      summaries of proxies and services, which proxy_state.py diagnoses
"""
