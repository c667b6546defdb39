# Made from the declarations by `python -m scripts.reference`. Do not edit.
# Their meanings: docs/reference/chart-values.md
enabled: true
nameOverride: ''
fullnameOverride: ''
namespaceOverride: ''
commonLabels: {}
namespaceAllowList: []
skipRBAC: false
installCrds: true
gatewayInstances: false
gateways: false
gatewaySecrets: false
global:
  image:
    registry: ''
    repository: raftmesh
    tag: ''
    digest: ''
    pullPolicy: IfNotPresent
  imageRegistry: ''
  imagePullSecrets: []
image:
  registry: ''
  repository: ''
  tag: ''
  digest: ''
  pullPolicy: ''
controlPlane:
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ''
  podAnnotations: {}
  podLabels: {}
  containerSecurityContext: {}
  serviceAccountAnnotations: {}
  podDisruptionBudget:
    enabled: true
  mode: zone
  environment: kubernetes
  zone: ''
  kdsGlobalAddress: ''
  replicas: 3
  logLevel: info
  config: null
  envVars: {}
  envVarEntries: []
  envFrom: []
  injectorFailurePolicy: Fail
  resources:
    requests:
      cpu: 100m
      memory: 256Mi
  podAntiAffinity: preferred
  terminationGracePeriodSeconds: 120
  hostNetwork: false
  dnsConfig: {}
  podSecurityContext:
    runAsUser: 5678
    runAsGroup: 5678
    fsGroup: 5678
  extraSecrets: []
  extraVolumes: []
  extraVolumeMounts: []
  extraContainers: []
  exemptServiceAccounts: []
  service:
    annotations: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ''
    loadBalancerIP: ''
    externalTrafficPolicy: ''
    name: ''
    type: ClusterIP
  globalZoneSyncService:
    annotations: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ''
    loadBalancerIP: ''
    externalTrafficPolicy: ''
    type: LoadBalancer
    port: 5685
    nodePort: 0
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
      certManager:
        enabled: false
        duration: 2880h
        renewBefore: ''
        issuerRef:
          name: ''
          kind: Issuer
          group: cert-manager.io
    kdsZoneClient:
      secretName: ''
      cert: ''
      create: false
      skipVerify: false
dataPlane:
  sidecarContainer:
    resources: {}
  initContainer:
    resources: {}
nodeAgent:
  enabled: false
  namespace: kube-system
  netnsDir: /var/run/netns
  resources:
    requests:
      cpu: 100m
      memory: 96Mi
  nodeSelector: {}
  tolerations:
  - operator: Exists
  priorityClassName: system-node-critical
  affinity: {}
  podLabels: {}
  podAnnotations: {}
ingress:
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ''
  podAnnotations: {}
  podLabels: {}
  containerSecurityContext: {}
  serviceAccountAnnotations: {}
  podDisruptionBudget:
    enabled: true
  enabled: false
  replicas: 2
  logLevel: info
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
  service:
    annotations: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ''
    loadBalancerIP: ''
    externalTrafficPolicy: ''
    type: LoadBalancer
    port: 10001
    nodePort: 0
egress:
  nodeSelector: {}
  tolerations: []
  affinity: {}
  topologySpreadConstraints: []
  priorityClassName: ''
  podAnnotations: {}
  podLabels: {}
  containerSecurityContext: {}
  serviceAccountAnnotations: {}
  podDisruptionBudget:
    enabled: true
  enabled: false
  replicas: 2
  logLevel: info
  resources:
    requests:
      cpu: 50m
      memory: 64Mi
  service:
    annotations: {}
    loadBalancerSourceRanges: []
    loadBalancerClass: ''
    loadBalancerIP: ''
    externalTrafficPolicy: ''
    type: ClusterIP
    port: 10002
    nodePort: 0
monitoring:
  scrapeAnnotations: true
  labels: {}
  interval: 15s
  podMonitor:
    enabled: false
  serviceMonitor:
    enabled: false
  scrapeConfig:
    enabled: false
    tokenSecret: raftmesh-prometheus
  prometheusRule:
    enabled: false
networkPolicy:
  enabled: false
  webhooksFrom: []
  metricsFrom: []
  apiFrom: []
  clientsFrom: []
teamRoles:
  aggregateToView: true
  aggregateToEdit: false
