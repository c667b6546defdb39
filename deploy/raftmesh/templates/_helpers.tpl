{{/*
`raftmesh install control-plane` renders these templates too, and knows only a part of their language:
see raftmesh/cli/chart/templates.py. Values are inserted as JSON, which is YAML, and needs no indentation.
A parent chart and all of its dependencies share the names of templates, so each name here begins with `raftmesh.`.
*/}}

{{- define "raftmesh.prefix" }}{{ .Values.fullnameOverride | default .Values.nameOverride | default "raftmesh" }}{{ end }}

{{- define "raftmesh.namespace" }}{{ .Values.namespaceOverride | default .Release.Namespace }}{{ end }}

{{- define "raftmesh.name" }}{{ include "raftmesh.prefix" . }}-control-plane{{ end }}

{{- define "raftmesh.service" }}{{ .Values.controlPlane.service.name | default (include "raftmesh.name" .) }}{{ end }}

{{/* "true" if the control plane takes its resources from the API server. */}}
{{- define "raftmesh.usesApiServer" }}{{ if eq .Values.controlPlane.environment "kubernetes" }}true{{ end }}{{ end }}

{{/* "true" if it also injects and serves pods. */}}
{{- define "raftmesh.servesPods" }}{{ if eq .Values.controlPlane.mode "zone" }}{{ include "raftmesh.usesApiServer" . }}{{ end }}{{ end }}

{{/* What applies to us of `global.image`, in JSON. Under a parent chart, it describes the parent's own images. */}}
{{- define "raftmesh.sharedImage" }}
{{- $image := .Values.global.image }}
{{- if not (kindIs "map" $image) }}{}
{{- else if .Chart.IsRoot }}{{ toJson $image }}
{{- else }}{{ dict "registry" $image.registry | toJson }}{{ end }}
{{- end }}

{{- define "raftmesh.pullPolicy" }}
{{- $shared := include "raftmesh.sharedImage" . | fromYaml }}
{{- .Values.image.pullPolicy | default $shared.pullPolicy | default "IfNotPresent" }}
{{- end }}

{{/* The tag and the digest come from the same section, because a digest would win over the other one's tag. */}}
{{- define "raftmesh.image" }}
{{- $own := .Values.image }}
{{- $shared := include "raftmesh.sharedImage" . | fromYaml }}
{{- $version := $shared }}
{{- if or $own.tag $own.digest }}{{ $version = $own }}{{ end }}
{{- with $own.registry | default $shared.registry | default .Values.global.imageRegistry }}{{ trimSuffix "/" . }}/{{ end }}
{{- $own.repository | default $shared.repository | default "raftmesh" }}:
{{- $tag := $version.tag | default .Chart.AppVersion }}
{{- if kindIs "string" $tag }}{{ $tag }}{{ else }}{{ int $tag }}{{ end }}
{{- with $version.digest }}@{{ . }}{{ end }}
{{- end }}

{{- define "raftmesh.labels" }}
{{- $labels := dict "app.kubernetes.io/name" (.Values.nameOverride | default "raftmesh") }}
{{- $labels = set $labels "app.kubernetes.io/instance" .Release.Name }}
{{- $labels = set $labels "app.kubernetes.io/version" .Chart.AppVersion }}
{{- $labels = set $labels "app.kubernetes.io/managed-by" .Release.Service }}
{{- $labels = set $labels "helm.sh/chart" (printf "%s-%s" .Chart.Name .Chart.Version | replace "+" "_" | trunc 63 | trimSuffix "-") }}
{{- include "raftmesh.entries" (mergeOverwrite dict (.Values.commonLabels | default dict) $labels) }}
{{- end }}

{{/* A map as lines of YAML, so that more lines can follow. */}}
{{- define "raftmesh.entries" }}
{{- $lines := list }}
{{- range $key, $value := . }}{{ $lines = append $lines (printf "%s: %s" (toJson $key) (toJson $value)) }}{{ end }}
{{- join "\n" $lines }}
{{- end }}

{{/* The rest of the metadata of a namespaced object. */}}
{{- define "raftmesh.metadata" -}}
namespace: {{ include "raftmesh.namespace" . | toJson }}
labels:
  {{- include "raftmesh.labels" . | nindent 2 }}
{{- end }}

{{/* The labels of a pod. The dot is a map with `root`, `name`, `component` and the workload's `values`. */}}
{{- define "raftmesh.podLabels" }}
{{- $own := dict "app" .name "app.kubernetes.io/component" .component "kuma.io/sidecar-injection" "disabled" }}
{{- include "raftmesh.entries" (mergeOverwrite dict (.values.podLabels | default dict) (include "raftmesh.labels" .root | fromYaml) $own) }}
{{- end }}

{{/* The fields that place a pod. The dot is a map with `name`, the workload's `values`, and its default `antiAffinity` and `spread`. */}}
{{- define "raftmesh.scheduling" -}}
{{- $affinity := dict "podAntiAffinity" .antiAffinity }}
{{- range $kind, $rules := .values.affinity }}{{ $affinity = set $affinity $kind $rules }}{{ end -}}
affinity: {{ toJson $affinity }}
{{- $selector := dict "matchLabels" (dict "app" .name) }}
{{- with .values.topologySpreadConstraints | default .spread }}
topologySpreadConstraints:
  {{- range . }}
  {{- /* Without a selector, a constraint counts no pods, and so has no effect. */}}
  - {{ set (mergeOverwrite dict .) "labelSelector" (.labelSelector | default $selector) | toJson }}
  {{- end }}
{{- end }}
{{- with .values.priorityClassName }}
priorityClassName: {{ toJson . }}
{{- end }}
{{- with .values.nodeSelector }}
nodeSelector: {{ toJson . }}
{{- end }}
{{- with .values.tolerations }}
tolerations: {{ toJson . }}
{{- end }}
{{- end }}

{{/* The fields of a Service that expose it. The dot is its values. */}}
{{- define "raftmesh.exposure" -}}
type: {{ .type }}
{{- with .loadBalancerSourceRanges }}
loadBalancerSourceRanges: {{ toJson . }}
{{- end }}
{{- with .loadBalancerClass }}
loadBalancerClass: {{ toJson . }}
{{- end }}
{{- with .loadBalancerIP }}
loadBalancerIP: {{ toJson . }}
{{- end }}
{{- with .externalTrafficPolicy }}
externalTrafficPolicy: {{ . }}
{{- end }}
{{- end }}

{{/* The Secret with the certificate of the servers; nothing if the replicas issue their own. */}}
{{- define "raftmesh.serverSecret" }}
{{- $general := .Values.controlPlane.tls.general }}
{{- if $general.secretName }}{{ $general.secretName }}
{{- else if $general.certManager.enabled }}{{ include "raftmesh.prefix" . }}-tls{{ end }}
{{- end }}

{{- define "raftmesh.pullSecrets" }}
{{- $secrets := list }}
{{- range .Values.global.imagePullSecrets }}
{{- if kindIs "string" . }}{{ $secrets = append $secrets (dict "name" .) }}{{ else }}{{ $secrets = append $secrets . }}{{ end }}
{{- end }}
{{- toJson $secrets }}
{{- end }}

{{/* In JSON. `enabled: false` empties it, because Helm ignores a null in the values.yaml of a parent chart. */}}
{{- define "raftmesh.podSecurityContext" }}
{{- $given := .Values.controlPlane.podSecurityContext | default dict }}
{{- if eq (toString $given.enabled) "false" }}{}{{ else }}{{ omit $given "enabled" | toJson }}{{ end }}
{{- end }}

{{/* What the Pod Security level `restricted` asks of a container. */}}
{{- define "raftmesh.restricted" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
runAsNonRoot: true
capabilities: {drop: [ALL]}
seccompProfile: {type: RuntimeDefault}
{{- end }}

{{/* Refuses combinations of values that the schema cannot express. */}}
{{- define "raftmesh.check" }}
{{- $cp := .Values.controlPlane }}
{{- $ca := $cp.tls.kdsZoneClient }}
{{- $link := or $cp.zoneToken.secretName $ca.secretName $ca.cert $ca.skipVerify }}
{{- $issuer := $cp.tls.general.certManager }}
{{- $policy := .Values.networkPolicy }}
{{- $monitoring := .Values.monitoring }}
{{- $image := include "raftmesh.sharedImage" . | fromYaml }}
{{- if not .Values.enabled }}
{{- fail "enabled: only a parent chart can disable this one; give its dependency the condition NAME.enabled" }}
{{- else if and .Chart.IsRoot (not (kindIs "map" .Values.global.image)) }}
{{- fail "global.image: must be a map, with keys such as registry and tag" }}
{{- else if not (regexMatch `^(".*"|[0-9]+)$` (toJson ($image.tag | default ""))) }}
{{- fail "global.image.tag: must be a string or an integer; put it in quotes" }}
{{- else if not (regexMatch "^(sha256:[0-9a-f]{64})?$" (toString ($image.digest | default ""))) }}
{{- fail "global.image.digest: must be sha256: and 64 hexadecimal digits" }}
{{- else if and (eq $cp.mode "global") (or $cp.zone $cp.kdsGlobalAddress) }}
{{- fail "controlPlane.zone, controlPlane.kdsGlobalAddress: must be empty if controlPlane.mode is global" }}
{{- else if and $cp.kdsGlobalAddress (not $cp.zone) }}
{{- fail "controlPlane.zone: is required with controlPlane.kdsGlobalAddress" }}
{{- else if and $link (not $cp.kdsGlobalAddress) }}
{{- fail "controlPlane.zoneToken, controlPlane.tls.kdsZoneClient: require controlPlane.kdsGlobalAddress" }}
{{- else if and $ca.secretName $ca.cert }}
{{- fail "controlPlane.tls.kdsZoneClient: set either secretName or cert" }}
{{- else if and $ca.create (not $ca.cert) }}
{{- fail "controlPlane.tls.kdsZoneClient.cert: is required with create" }}
{{- else if and (or .Values.ingress.enabled .Values.egress.enabled) (not (include "raftmesh.servesPods" .)) }}
{{- fail "ingress.enabled, egress.enabled: require controlPlane.mode zone and controlPlane.environment kubernetes" }}
{{- else if and .Values.gateways (not (include "raftmesh.servesPods" .)) }}
{{- fail "gateways: requires controlPlane.mode zone and controlPlane.environment kubernetes" }}
{{- else if and .Values.gatewaySecrets (not .Values.gateways) }}
{{- fail "gatewaySecrets: has no effect without gateways; set both, or neither" }}
{{- else if and .Values.gatewayInstances (not (include "raftmesh.servesPods" .)) }}
{{- fail "gatewayInstances: requires controlPlane.mode zone and controlPlane.environment kubernetes" }}
{{- else if and .Values.namespaceAllowList (not (include "raftmesh.usesApiServer" .)) }}
{{- fail "namespaceAllowList: requires controlPlane.environment kubernetes" }}
{{- else if and $issuer.issuerRef.name (not $issuer.enabled) }}
{{- fail "controlPlane.tls.general.certManager.issuerRef: requires controlPlane.tls.general.certManager.enabled" }}
{{- else if and (eq $cp.podAntiAffinity "required") (get ($cp.affinity | default dict) "podAntiAffinity") }}
{{- fail "controlPlane.podAntiAffinity: has no effect with controlPlane.affinity.podAntiAffinity; set only one" }}
{{- else if and $policy.enabled $cp.hostNetwork }}
{{- fail "networkPolicy.enabled: Kubernetes applies no NetworkPolicy with controlPlane.hostNetwork; use a firewall" }}
{{- else if and $policy.enabled (include "raftmesh.usesApiServer" .) (not $policy.webhooksFrom) }}
{{- fail "networkPolicy.webhooksFrom: must name the addresses of the API server, or no pod could be created" }}
{{- else if and $policy.enabled (or $monitoring.podMonitor.enabled $monitoring.serviceMonitor.enabled $monitoring.scrapeConfig.enabled) (not $policy.metricsFrom) }}
{{- fail "networkPolicy.metricsFrom: must select the pods of Prometheus, or it could not scrape the replicas" }}
{{- else if and $monitoring.podMonitor.enabled $monitoring.serviceMonitor.enabled }}
{{- fail "monitoring.podMonitor, monitoring.serviceMonitor: enable only one, or each replica is scraped twice" }}
{{- else if and $monitoring.scrapeConfig.enabled (ne $cp.mode "zone") }}
{{- fail "monitoring.scrapeConfig: requires controlPlane.mode zone, because Global has no proxies" }}
{{- else if and .Values.teamRoles.aggregateToEdit (or .Values.skipRBAC (not (include "raftmesh.servesPods" .))) }}
{{- fail "teamRoles.aggregateToEdit: requires a zone with controlPlane.environment kubernetes, and no skipRBAC" }}
{{- end }}
{{- end }}
