apiVersion: v2
name: raftmesh
description: A service-mesh control plane for Envoy that needs no database
type: application
version: 0.6.0
appVersion: "0.6.0"
# Native sidecars, and match conditions of webhooks.
kubeVersion: ">=1.30.0-0"
keywords: [service-mesh, envoy, kuma]
