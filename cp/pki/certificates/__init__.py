"""Certificates of the mesh: CAs kept as secrets, and what is issued from them.

Mesh.mtls ──> provisioned_cas: the CA's key pair, two Secrets, written once
                └──> issuer: one leaf certificate per connected proxy, renewed in time
envoy-admin-ca (GlobalSecret): the CA for the admin interfaces of proxies
"""
