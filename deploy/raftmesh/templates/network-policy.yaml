{{- $policy := .Values.networkPolicy }}
{{- if $policy.enabled }}
{{- $name := include "raftmesh.name" . }}
{{- $isZone := eq .Values.controlPlane.mode "zone" }}
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" . | nindent 2 }}
spec:
  podSelector: {matchLabels: {app: {{ $name }}}}
  policyTypes: [Ingress]
  ingress:
    - from: [{podSelector: {matchLabels: {app: {{ $name }}}}}]
    # Proxies, or the zones of a global control plane.
    - ports: [{protocol: TCP, port: {{ if $isZone }}5678{{ else }}5685{{ end }}}]
      {{- with $policy.clientsFrom }}
      from: {{ toJson . }}
      {{- end }}
    {{- /* A rule with an empty `from` would admit everyone. */}}
    {{- with and (include "raftmesh.usesApiServer" .) $policy.webhooksFrom }}
    - ports: [{protocol: TCP, port: 5443}]
      from: {{ toJson . }}
    {{- end }}
    {{- with $policy.apiFrom }}
    - ports: [{protocol: TCP, port: 5681}, {protocol: TCP, port: 5682}]
      from: {{ toJson . }}
    {{- end }}
    {{- with $policy.metricsFrom }}
    - ports: [{protocol: TCP, port: 5680}{{ if $isZone }}, {protocol: TCP, port: 5676}{{ end }}]
      from: {{ toJson . }}
    {{- end }}
{{- end }}
