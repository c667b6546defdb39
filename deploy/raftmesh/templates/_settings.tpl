{{/* The settings that follow from the values. The number of replicas is not among them: scaling restarts no pod. */}}
{{- define "derivedSettings" }}
{{- $cp := .Values.controlPlane }}
{{- $namespace := .Release.Namespace }}
{{- $hosts := list }}
{{- $services := list (include "service" .) }}
{{- if eq $cp.mode "global" }}{{ $services = append $services (printf "%s-global-zone-sync" (include "prefix" .)) }}{{ end }}
{{- range $services }}
{{- $short := printf "%s.%s" . $namespace }}
{{- $hosts = concat $hosts (list . $short (printf "%s.svc" $short) (printf "%s.svc.%s" $short $cp.tls.clusterDomain)) }}
{{- end }}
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
    name: {{ include "name" . }}
    secret: {{ include "prefix" . }}-replicas
    hostNames: {{ concat $hosts $cp.tls.hostNames | toJson }}
    {{- if include "usesApiServer" . }}
    webhookConfiguration: {{ include "prefix" . }}-admission
    {{- end }}
{{- if $cp.tls.general.secretName }}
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
{{- if include "usesApiServer" . }}
runtime:
  kubernetes:
    namespaces: {{ toJson .Values.namespaceAllowList }}
    controlPlaneServiceName: {{ include "service" . | toJson }}
    {{- if include "servesPods" . }}
    gatewayInstances: {{ .Values.gatewayInstances }}
    injector:
      {{- if .Values.nodeAgent.enabled }}
      redirection: NodeAgent
      {{- end }}
      sidecarContainer:
        image: {{ include "image" . | toJson }}
        {{- with .Values.dataPlane.sidecarContainer.resources }}
        resources: {{ toJson . }}
        {{- end }}
    {{- end }}
{{- end }}
{{- end }}

{{/* The data of the ConfigMap. */}}
{{- define "settingsFiles" }}
{{- $given := .Values.controlPlane.config | default dict }}
{{- if kindIs "string" $given }}{{ $given = fromYaml $given }}{{ end }}
{{- with $given.Error }}{{ fail (printf "controlPlane.config: must be a map in YAML: %s" .) }}{{ end -}}
settings.yaml: |
  {{- mergeOverwrite (include "derivedSettings" . | fromYaml) $given | toPrettyJson | nindent 2 }}
{{- with .Values.controlPlane.tls.kdsZoneClient.cert }}
global-ca.crt: {{ toJson . }}
{{- end }}
{{- end }}
