{{- $name := include "raftmesh.name" . }}
{{- $listed := .Values.namespaceAllowList }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" (include "raftmesh.namespace" .)) | toJson }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" . | nindent 2 }}
  {{- with .Values.controlPlane.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
{{- if not .Values.skipRBAC }}
---
# In the system namespace: the record of the replicas, the keys, and what tells how many replicas there are, and where.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" . | nindent 2 }}
rules:
  - {apiGroups: [""], resources: [secrets], verbs: [get, list, watch, create, update, patch, delete]}
  - {apiGroups: [""], resources: [persistentvolumeclaims, pods], verbs: [get]}
  # Each replica expands its own volume.
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [{{ range list 0 1 2 3 4 5 6 }}data-{{ $name }}-{{ . }}, {{ end }}]
    verbs: [patch]
  {{- $usesCertManager := false }}
  {{- $settings := get (include "raftmesh.settingsFiles" . | fromYaml) "settings.yaml" | fromYaml }}
  {{- range $settings.externalAuthorities }}
  {{- if .certmanager }}{{ $usesCertManager = true }}{{ end }}
  {{- end }}
  {{- if $usesCertManager }}
  - {apiGroups: [cert-manager.io], resources: [certificaterequests], verbs: [create, get, list, delete]}
  {{- end }}
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  {{- if include "raftmesh.usesApiServer" . }}
  # A counter, by which a restored etcd is recognised.
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [raftmesh-position], verbs: [get, patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" . | nindent 2 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: {{ $subjects }}
{{- if include "raftmesh.usesApiServer" . }}
{{- $kinds := .Files.Get "files/kinds.yaml" | fromYaml }}
---
# What has no namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
rules:
  - {apiGroups: [kuma.io], resources: {{ toJson $kinds.cluster }}, verbs: [get, list, watch]}
  - {apiGroups: [kuma.io], resources: {{ toJson $kinds.clusterStatus }}, verbs: [patch]}
  - {apiGroups: [""], resources: [namespaces], verbs: [get, list, watch]}
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    resourceNames: [{{ include "raftmesh.prefix" . }}-admission]
    verbs: [get, patch]
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
  {{- if include "raftmesh.servesPods" . }}
  - {apiGroups: [""], resources: [nodes], verbs: [list, watch]}
  # They name the Services that the API server calls, which strict mTLS would cut off.
  - apiGroups: [admissionregistration.k8s.io]
    resources: [mutatingwebhookconfigurations, validatingwebhookconfigurations]
    verbs: [list, watch]
  - {apiGroups: [apiregistration.k8s.io], resources: [apiservices], verbs: [list, watch]}
  - {apiGroups: [apiextensions.k8s.io], resources: [customresourcedefinitions], verbs: [list, watch]}
  - {apiGroups: [authentication.k8s.io], resources: [tokenreviews], verbs: [create]}
  - {nonResourceURLs: [/openid/v1/jwks, /.well-known/openid-configuration], verbs: [get]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses], verbs: [get, list, watch]}
  {{- end }}
  {{- if .Values.gateways }}
  - {apiGroups: [gateway.networking.k8s.io], resources: [gatewayclasses/status], verbs: [patch]}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects: {{ $subjects }}
---
# In the namespaces of the mesh.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}-workloads
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
rules:
  - {apiGroups: [kuma.io], resources: {{ toJson $kinds.namespaced }}, verbs: [get, list, watch]}
  - {apiGroups: [kuma.io], resources: {{ toJson $kinds.namespacedStatus }}, verbs: [patch]}
  - {apiGroups: [""], resources: [events], verbs: [create]}
  {{- if include "raftmesh.servesPods" . }}
  - {apiGroups: [""], resources: [pods], verbs: [get, list, watch]}
  - {apiGroups: [""], resources: [services], verbs: [get, list, watch, patch]}
  - {apiGroups: [discovery.k8s.io], resources: [endpointslices], verbs: [list, watch]}
  - {apiGroups: [""], resources: [resourcequotas, limitranges], verbs: [list, watch]}
  - {apiGroups: [""], resources: [configmaps], verbs: [create]}
  - {apiGroups: [""], resources: [configmaps], resourceNames: [raftmesh-ca], verbs: [get, list, watch, patch, update]}
  - apiGroups: [gateway.networking.k8s.io]
    resources: [gateways, httproutes, grpcroutes, referencegrants]
    verbs: [get, list, watch]
  - {apiGroups: [gateway.networking.k8s.io], resources: [httproutes/status, grpcroutes/status], verbs: [patch]}
  {{- if .Values.gateways }}
  - {apiGroups: [gateway.networking.k8s.io], resources: [tlsroutes, tcproutes], verbs: [get, list, watch]}
  - {apiGroups: [gateway.networking.k8s.io], resources: [gateways/status, tlsroutes/status, tcproutes/status], verbs: [patch]}
  - {apiGroups: [""], resources: [serviceaccounts], verbs: [get, create, update]}
  {{- end }}
  {{- if .Values.gatewaySecrets }}
  - {apiGroups: [""], resources: [secrets], verbs: [list, watch]}
  {{- end }}
  {{- if or .Values.gatewayInstances .Values.gateways }}
  - {apiGroups: [apps], resources: [deployments], verbs: [get, list, watch, create, update]}
  - {apiGroups: [""], resources: [services], verbs: [create, update]}
  {{- end }}
  {{- end }}
{{- if $listed }}
{{- range append $listed (include "raftmesh.namespace" .) | uniq }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-workloads
  namespace: {{ toJson . }}
  labels:
    {{- include "raftmesh.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-workloads}
subjects: {{ $subjects }}
{{- end }}
{{- else }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}-workloads
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}-workloads}
subjects: {{ $subjects }}
{{- end }}
{{- end }}
{{- end }}
