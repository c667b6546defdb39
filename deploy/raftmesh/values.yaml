# Made from the declarations by `python -m scripts.reference`. Do not edit.
# Their meanings: docs/reference/chart-values.md
nameOverride: ''
namespaceAllowList: []
skipRBAC: false
installCrds: true
gatewayInstances: false
global:
  image:
    registry: ''
    repository: raftmesh
    tag: ''
    pullPolicy: IfNotPresent
  imagePullSecrets: []
controlPlane:
  mode: zone
  environment: kubernetes
  zone: ''
  kdsGlobalAddress: ''
  replicas: 3
  logLevel: info
  config: null
  envVars: {}
  injectorFailurePolicy: Fail
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  podAntiAffinity: preferred
  terminationGracePeriodSeconds: 120
  nodeSelector: {}
  tolerations: []
  priorityClassName: ''
  podAnnotations: {}
  podLabels: {}
  podSecurityContext:
    runAsUser: 5678
    runAsGroup: 5678
    fsGroup: 5678
  extraSecrets: []
  exemptServiceAccounts: []
  service:
    name: ''
    type: ClusterIP
    annotations: {}
  globalZoneSyncService:
    type: LoadBalancer
    port: 5685
    nodePort: 0
    annotations: {}
  persistence:
    size: 2Gi
    storageClass: ''
  defaults:
    skipMeshCreation: false
  zoneToken:
    secretName: ''
  tls:
    hostNames: []
    clusterDomain: cluster.local
    general:
      secretName: ''
    kdsZoneClient:
      secretName: ''
      cert: ''
      create: false
      skipVerify: false
dataPlane:
  sidecarContainer:
    resources: {}
nodeAgent:
  enabled: false
  namespace: kube-system
  netnsDir: /var/run/netns
  resources:
    requests:
      cpu: 20m
      memory: 96Mi
  nodeSelector: {}
  tolerations:
  - operator: Exists
  priorityClassName: system-node-critical
  podAnnotations: {}
ingress:
  enabled: false
  replicas: 2
  logLevel: info
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  service:
    type: LoadBalancer
    port: 10001
    nodePort: 0
    annotations: {}
egress:
  enabled: false
  replicas: 2
  logLevel: info
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
  nodeSelector: {}
  tolerations: []
  podAnnotations: {}
  service:
    type: ClusterIP
    port: 10002
    nodePort: 0
    annotations: {}
