"""Create and load the CAs of meshes, and issue and renew the certificates of proxies and of the control plane.

Mesh.mtls ──> provisioned_cas: the CA's key pair, two Secrets, written once
                └──> issuer: one leaf certificate per connected proxy, renewed in time
envoy-admin-ca (GlobalSecret): the CA for the admin interfaces of proxies
"""
