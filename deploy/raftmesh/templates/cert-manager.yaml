{{- $values := .Values.controlPlane.tls.general.certManager }}
{{- if $values.enabled }}
{{- $prefix := include "raftmesh.prefix" . }}
{{- $issuer := $values.issuerRef }}
{{- if not $issuer.name }}
{{- $issuer = dict "name" (printf "%s-ca" $prefix) "kind" "Issuer" "group" "cert-manager.io" }}
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $prefix }}-self-signed
  {{- include "raftmesh.metadata" . | nindent 2 }}
spec:
  selfSigned: {}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ $prefix }}-ca
  {{- include "raftmesh.metadata" . | nindent 2 }}
spec:
  isCA: true
  commonName: {{ $prefix }}-ca
  secretName: {{ $prefix }}-ca
  duration: 87600h
  # With the same key, clients that have the earlier certificate continue to trust the control plane.
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Never}
  issuerRef: {name: {{ $prefix }}-self-signed, kind: Issuer, group: cert-manager.io}
---
apiVersion: cert-manager.io/v1
kind: Issuer
metadata:
  name: {{ $prefix }}-ca
  {{- include "raftmesh.metadata" . | nindent 2 }}
spec:
  ca: {secretName: {{ $prefix }}-ca}
{{- end }}
{{- $names := list }}
{{- $addresses := list }}
{{- range get (include "raftmesh.hosts" . | fromYaml) "names" }}
{{- if regexMatch "^[0-9.]+$|:" . }}{{ $addresses = append $addresses . }}{{ else }}{{ $names = append $names . }}{{ end }}
{{- end }}
---
apiVersion: cert-manager.io/v1
kind: Certificate
metadata:
  name: {{ include "raftmesh.name" . }}
  {{- include "raftmesh.metadata" . | nindent 2 }}
spec:
  secretName: {{ include "raftmesh.serverSecret" . | toJson }}
  dnsNames: {{ toJson $names }}
  {{- with $addresses }}
  ipAddresses: {{ toJson . }}
  {{- end }}
  duration: {{ toJson $values.duration }}
  {{- with $values.renewBefore }}
  renewBefore: {{ toJson . }}
  {{- end }}
  usages: [digital signature, server auth]
  privateKey: {algorithm: ECDSA, size: 256, rotationPolicy: Always}
  issuerRef: {{ toJson $issuer }}
{{- end }}
