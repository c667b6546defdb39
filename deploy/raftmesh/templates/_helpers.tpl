{{/*
`raftmesh install control-plane` renders these templates too, and knows only a part of their language:
see raftmesh/cli/chart/templates.py. Values are inserted as JSON, which is YAML, and needs no indentation.
*/}}

{{- define "prefix" }}{{ .Values.nameOverride | default "raftmesh" }}{{ end }}

{{- define "name" }}{{ include "prefix" . }}-control-plane{{ end }}

{{- define "service" }}{{ .Values.controlPlane.service.name | default (include "name" .) }}{{ end }}

{{/* "true" if the control plane takes its resources from the API server. */}}
{{- define "usesApiServer" }}{{ if eq .Values.controlPlane.environment "kubernetes" }}true{{ end }}{{ end }}

{{/* "true" if it also injects and serves pods. */}}
{{- define "servesPods" }}{{ if eq .Values.controlPlane.mode "zone" }}{{ include "usesApiServer" . }}{{ end }}{{ end }}

{{- define "image" }}
{{- with .Values.global.image.registry }}{{ . }}/{{ end }}
{{- .Values.global.image.repository }}:
{{- if kindIs "string" .Values.global.image.tag }}
{{- .Values.global.image.tag | default .Chart.AppVersion }}
{{- else }}{{ int .Values.global.image.tag }}{{ end }}
{{- end }}

{{- define "labels" -}}
app.kubernetes.io/name: {{ include "prefix" . | toJson }}
app.kubernetes.io/instance: {{ toJson .Release.Name }}
app.kubernetes.io/version: {{ toJson .Chart.AppVersion }}
{{- end }}

{{/* The rest of the metadata of a namespaced object. */}}
{{- define "metadata" -}}
namespace: {{ toJson .Release.Namespace }}
labels:
  {{- include "labels" . | nindent 2 }}
{{- end }}

{{- define "pullSecrets" }}
{{- $secrets := list }}
{{- range .Values.global.imagePullSecrets }}{{ $secrets = append $secrets (dict "name" .) }}{{ end }}
{{- toJson $secrets }}
{{- end }}

{{/* What the Pod Security level `restricted` asks of a container. */}}
{{- define "restricted" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
runAsNonRoot: true
capabilities: {drop: [ALL]}
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Refuses combinations of values that the schema cannot express. */}}
{{- define "check" }}
{{- $cp := .Values.controlPlane }}
{{- $ca := $cp.tls.kdsZoneClient }}
{{- $link := or $cp.zoneToken.secretName $ca.secretName $ca.cert $ca.skipVerify }}
{{- if and (eq $cp.mode "global") (or $cp.zone $cp.kdsGlobalAddress) }}
{{- fail "controlPlane.zone, controlPlane.kdsGlobalAddress: must be empty if controlPlane.mode is global" }}
{{- else if and $cp.kdsGlobalAddress (not $cp.zone) }}
{{- fail "controlPlane.zone: is required with controlPlane.kdsGlobalAddress" }}
{{- else if and $link (not $cp.kdsGlobalAddress) }}
{{- fail "controlPlane.zoneToken, controlPlane.tls.kdsZoneClient: require controlPlane.kdsGlobalAddress" }}
{{- else if and $ca.secretName $ca.cert }}
{{- fail "controlPlane.tls.kdsZoneClient: set either secretName or cert" }}
{{- else if and $ca.create (not $ca.cert) }}
{{- fail "controlPlane.tls.kdsZoneClient.cert: is required with create" }}
{{- else if and (or .Values.ingress.enabled .Values.egress.enabled) (not (include "servesPods" .)) }}
{{- fail "ingress.enabled, egress.enabled: require controlPlane.mode zone and controlPlane.environment kubernetes" }}
{{- else if and .Values.gatewayInstances (not (include "servesPods" .)) }}
{{- fail "gatewayInstances: requires controlPlane.mode zone and controlPlane.environment kubernetes" }}
{{- else if and .Values.namespaceAllowList (not (include "usesApiServer" .)) }}
{{- fail "namespaceAllowList: requires controlPlane.environment kubernetes" }}
{{- end }}
{{- end }}
