{{- $cp := .Values.controlPlane }}
{{- $name := include "raftmesh.name" . }}
apiVersion: v1
kind: Service
metadata:
  name: {{ include "raftmesh.service" . | toJson }}
  {{- include "raftmesh.metadata" . | nindent 2 }}
  {{- with $cp.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "raftmesh.exposure" $cp.service | nindent 2 }}
  selector: {app: {{ $name }}}
  ports:
    - {name: http-api-server, port: 5681, appProtocol: http}
    - {name: https-api-server, port: 5682, appProtocol: https}
    {{- if include "raftmesh.usesApiServer" . }}
    - {name: https-admission-server, port: 443, targetPort: 5443, appProtocol: https}
    {{- end }}
    {{- if eq $cp.mode "zone" }}
    - {name: mads-server, port: 5676, appProtocol: http}
    - {name: dp-server, port: 5678, appProtocol: https}
    {{- end }}
---
# The names by which replicas find each other, also before they are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "raftmesh.prefix" . }}-replicas
  {{- include "raftmesh.metadata" . | nindent 2 }}
    raftmesh.io/replicas-of: {{ $name }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {app: {{ $name }}}
  ports:
    - {name: diagnostics, port: 5680}
    - {name: raft, port: 5683}
{{- if eq $cp.mode "global" }}
{{- with $cp.globalZoneSyncService }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ include "raftmesh.prefix" $ }}-global-zone-sync
  {{- include "raftmesh.metadata" $ | nindent 2 }}
  {{- with .annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "raftmesh.exposure" . | nindent 2 }}
  selector: {app: {{ $name }}}
  ports:
    - name: global-zone-sync
      port: {{ .port }}
      targetPort: 5685
      appProtocol: grpc
      {{- with .nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- end }}
{{- end }}
