"""Enroll a running cluster as a zone of a global control plane, by means of a join token (ADR 189).

The zone (client.py) sends the token and its meshes to Global's KDS port (server.py). Global checks the token
(cp/enrollment/zone_tokens.py) and the meshes (meshes.py), binds the name to that cluster, and returns a zone token.
Removing the zone revokes that token (withdrawal.py).

cp/enrollment/__init__.py shows how proxies, replicas and zones join.
"""
