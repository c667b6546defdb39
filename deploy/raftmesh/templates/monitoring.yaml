{{- /* The name of the control plane in the label `control_plane`, by which the alerts group their series. */}}
{{- define "raftmesh.controlPlaneLabel" }}
{{- $cp := .Values.controlPlane }}
{{- if eq $cp.mode "global" }}global{{ else }}{{ $cp.zone | default "default" }}{{ end }}
{{- end }}

{{- /* The metadata of an object of the Prometheus Operator. */}}
{{- define "raftmesh.monitoringMetadata" -}}
namespace: {{ include "raftmesh.namespace" . | toJson }}
labels:
  {{- include "raftmesh.entries" (mergeOverwrite (include "raftmesh.labels" . | fromYaml) (.Values.monitoring.labels | default dict)) | nindent 2 }}
{{- end }}

{{- define "raftmesh.scrapeEndpoint" -}}
- port: diagnostics
  interval: {{ toJson .Values.monitoring.interval }}
  relabelings:
    - {action: replace, targetLabel: job, replacement: raftmesh}
    - {action: replace, targetLabel: control_plane, replacement: {{ include "raftmesh.controlPlaneLabel" . | toJson }}}
    - {action: replace, targetLabel: instance, sourceLabels: [__meta_kubernetes_pod_name]}
    # A ServiceMonitor adds this label, which would displace that of the metrics.
    - {action: labeldrop, regex: service}
{{- end }}

{{- $monitoring := .Values.monitoring }}
{{- $name := include "raftmesh.name" . }}
{{- if $monitoring.podMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: {{ $name }}
  {{- include "raftmesh.monitoringMetadata" . | nindent 2 }}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  podMetricsEndpoints:
    {{- include "raftmesh.scrapeEndpoint" . | nindent 4 }}
{{- end }}
{{- if $monitoring.serviceMonitor.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  {{- include "raftmesh.monitoringMetadata" . | nindent 2 }}
spec:
  selector: {matchLabels: {raftmesh.io/replicas-of: {{ $name }}}}
  endpoints:
    {{- include "raftmesh.scrapeEndpoint" . | nindent 4 }}
{{- end }}
{{- if $monitoring.scrapeConfig.enabled }}
---
apiVersion: monitoring.coreos.com/v1alpha1
kind: ScrapeConfig
metadata:
  name: {{ include "raftmesh.prefix" . }}-proxies
  {{- include "raftmesh.monitoringMetadata" . | nindent 2 }}
spec:
  scrapeInterval: {{ toJson $monitoring.interval }}
  httpSDConfigs:
    - url: http://{{ include "raftmesh.service" . }}.{{ include "raftmesh.namespace" . }}.svc:5676/targets
      authorization: {type: Bearer, credentials: {name: {{ toJson $monitoring.scrapeConfig.tokenSecret }}, key: token}}
      refreshInterval: {{ toJson $monitoring.interval }}
  relabelings:
    - {action: replace, targetLabel: job, replacement: raftmesh-proxies}
    - {action: replace, targetLabel: control_plane, replacement: {{ include "raftmesh.controlPlaneLabel" . | toJson }}}
    - {action: labelmap, regex: __meta_kuma_(mesh|service|dataplane)}
{{- end }}
{{- if $monitoring.prometheusRule.enabled }}
---
apiVersion: monitoring.coreos.com/v1
kind: PrometheusRule
metadata:
  name: {{ include "raftmesh.prefix" . }}
  {{- include "raftmesh.monitoringMetadata" . | nindent 2 }}
spec:
  {{- .Files.Get "files/alerts.yaml" | nindent 2 }}
{{- end }}
