{{/* The names and addresses for which the certificate of the servers is valid, as a map in JSON with the key `names`. */}}
{{- define "raftmesh.hosts" }}
{{- $cp := .Values.controlPlane }}
{{- $namespace := include "raftmesh.namespace" . }}
{{- $hosts := list }}
{{- $services := list (include "raftmesh.service" .) }}
{{- if eq $cp.mode "global" }}{{ $services = append $services (printf "%s-global-zone-sync" (include "raftmesh.prefix" .)) }}{{ end }}
{{- range $services }}
{{- $short := printf "%s.%s" . $namespace }}
{{- $hosts = concat $hosts (list . $short (printf "%s.svc" $short) (printf "%s.svc.%s" $short $cp.tls.clusterDomain)) }}
{{- end }}
{{- dict "names" (concat $hosts ($cp.tls.hostNames | default list)) | toJson }}
{{- end }}

{{/* The settings that follow from the values. The number of replicas is not among them: scaling restarts no pod. */}}
{{- define "raftmesh.derivedSettings" }}
{{- $cp := .Values.controlPlane }}
{{- $namespace := include "raftmesh.namespace" . }}
mode: {{ $cp.mode }}
environment: {{ $cp.environment }}
log: {level: {{ $cp.logLevel }}}
diagnostics: {interface: ""}
defaults: {skipMeshCreation: {{ $cp.defaults.skipMeshCreation }}}
store:
  kubernetes: {systemNamespace: {{ toJson $namespace }}}
raft:
  dataDir: /var/lib/raftmesh
  tlsDir: /var/lib/raftmesh/replica
  statefulSet:
    name: {{ include "raftmesh.name" . }}
    secret: {{ include "raftmesh.prefix" . }}-replicas
    hostNames: {{ get (include "raftmesh.hosts" . | fromYaml) "names" | toJson }}
    {{- if include "raftmesh.usesApiServer" . }}
    webhookConfiguration: {{ include "raftmesh.prefix" . }}-admission
    {{- end }}
{{- if include "raftmesh.serverSecret" . }}
general:
  tlsCertFile: /etc/raftmesh/server/tls.crt
  tlsKeyFile: /etc/raftmesh/server/tls.key
{{- end }}
{{- if $cp.zone }}
multizone:
  zone:
    name: {{ toJson $cp.zone }}
    {{- if $cp.kdsGlobalAddress }}
    globalAddress: {{ toJson $cp.kdsGlobalAddress }}
    kds:
      tlsSkipVerify: {{ $cp.tls.kdsZoneClient.skipVerify }}
      {{- if $cp.tls.kdsZoneClient.secretName }}
      rootCaFile: /etc/raftmesh/global/ca.crt
      {{- else if $cp.tls.kdsZoneClient.cert }}
      rootCaFile: /etc/raftmesh/settings/global-ca.crt
      {{- end }}
      {{- if $cp.zoneToken.secretName }}
      auth: {tokenPath: /etc/raftmesh/zone-token/token}
      {{- end }}
    {{- end }}
{{- end }}
{{- if include "raftmesh.usesApiServer" . }}
runtime:
  kubernetes:
    namespaces: {{ .Values.namespaceAllowList | default list | toJson }}
    controlPlaneServiceName: {{ include "raftmesh.service" . | toJson }}
    {{- if include "raftmesh.servesPods" . }}
    gatewayInstances: {{ .Values.gatewayInstances }}
    gateways: {{ .Values.gateways }}
    gatewaySecrets: {{ .Values.gatewaySecrets }}
    injector:
      {{- if .Values.nodeAgent.enabled }}
      redirection: NodeAgent
      {{- end }}
      sidecarContainer:
        image: {{ include "raftmesh.image" . | toJson }}
        imagePullPolicy: {{ include "raftmesh.pullPolicy" . }}
        {{- with .Values.dataPlane.sidecarContainer.resources }}
        resources: {{ toJson . }}
        {{- end }}
      {{- with .Values.dataPlane.initContainer.resources }}
      initContainer: {resources: {{ toJson . }}}
      {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{/* The data of the ConfigMap. */}}
{{- define "raftmesh.settingsFiles" }}
{{- $given := .Values.controlPlane.config | default dict }}
{{- if kindIs "string" $given }}{{ $given = fromYaml $given }}{{ end }}
{{- with $given.Error }}{{ fail (printf "controlPlane.config: must be a map in YAML: %s" .) }}{{ end -}}
settings.yaml: |
  {{- mergeOverwrite (include "raftmesh.derivedSettings" . | fromYaml) $given | toPrettyJson | nindent 2 }}
{{- with .Values.controlPlane.tls.kdsZoneClient.cert }}
global-ca.crt: {{ toJson . }}
{{- end }}
{{- end }}
