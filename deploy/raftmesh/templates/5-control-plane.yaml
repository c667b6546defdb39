{{- $cp := .Values.controlPlane }}
{{- $name := include "name" . }}
{{- $secrets := $cp.extraSecrets }}
{{- range $folder, $secret := dict "server" $cp.tls.general "global" $cp.tls.kdsZoneClient "zone-token" $cp.zoneToken }}
{{- with $secret.secretName }}
{{- $secrets = append $secrets (dict "name" . "mountPath" (printf "/etc/raftmesh/%s" $folder)) }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  {{- include "metadata" . | nindent 2 }}
data:
  {{- include "settingsFiles" . | nindent 2 }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "metadata" . | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: {{ $name }}}}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  {{- include "metadata" . | nindent 2 }}
spec:
  replicas: {{ $cp.replicas }}
  serviceName: {{ include "prefix" . }}-replicas
  # No replica is ready without the others, so they must start together. Updates still go one by one.
  podManagementPolicy: Parallel
  selector: {matchLabels: {app: {{ $name }}}}
  template:
    metadata:
      labels:
        {{- $own := dict "app" $name "kuma.io/sidecar-injection" "disabled" }}
        {{- range $key, $value := mergeOverwrite dict $cp.podLabels (include "labels" . | fromYaml) $own }}
        {{ toJson $key }}: {{ toJson $value }}
        {{- end }}
      annotations:
        checksum/settings: {{ include "settingsFiles" . | sha256sum | toJson }}
        {{- range $key, $value := $cp.podAnnotations }}
        {{ toJson $key }}: {{ toJson $value }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      # The variables of a Service named raftmesh-… would be taken for settings.
      enableServiceLinks: false
      terminationGracePeriodSeconds: {{ $cp.terminationGracePeriodSeconds }}
      securityContext: {{ mergeOverwrite (dict "fsGroupChangePolicy" "OnRootMismatch") $cp.podSecurityContext | toJson }}
      {{- if .Values.global.imagePullSecrets }}
      imagePullSecrets: {{ include "pullSecrets" . }}
      {{- end }}
      {{- with $cp.priorityClassName }}
      priorityClassName: {{ toJson . }}
      {{- end }}
      {{- with $cp.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with $cp.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq $cp.podAntiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: {{ $name }}}}}
          {{- end }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: {{ $name }}}}}
            - weight: 50
              podAffinityTerm: {topologyKey: topology.kubernetes.io/zone, labelSelector: {matchLabels: {app: {{ $name }}}}}
      containers:
        - name: control-plane
          image: {{ include "image" . | toJson }}
          imagePullPolicy: {{ .Values.global.image.pullPolicy }}
          args: [cp, run, --config, /etc/raftmesh/settings/settings.yaml]
          env:
            - name: RAFTMESH_RAFT_NODE_ID
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: RAFTMESH_RAFT_ADVERTISE
              value: $(RAFTMESH_RAFT_NODE_ID).{{ include "prefix" . }}-replicas.{{ .Release.Namespace }}.svc:5683
            {{- range $key, $value := $cp.envVars }}
            - name: {{ toJson $key }}
              value: {{ if kindIs "string" $value }}{{ toJson $value }}{{ else }}"{{ toJson $value }}"{{ end }}
            {{- end }}
          ports:
            - {name: diagnostics, containerPort: 5680}
            - {name: http-api, containerPort: 5681}
            - {name: https-api, containerPort: 5682}
            - {name: raft, containerPort: 5683}
            {{- if include "usesApiServer" . }}
            - {name: webhooks, containerPort: 5443}
            {{- end }}
            {{- if eq $cp.mode "zone" }}
            - {name: mads, containerPort: 5676}
            - {name: dp-server, containerPort: 5678}
            {{- else }}
            - {name: zone-sync, containerPort: 5685}
            {{- end }}
          # There is no liveness probe: a replica may wait long for the others, and it restarts a frozen worker itself.
          readinessProbe:
            httpGet: {path: /serving, port: diagnostics}
            periodSeconds: 2
            timeoutSeconds: 5
          resources: {{ toJson $cp.resources }}
          securityContext:
            {{- include "restricted" . | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: data, mountPath: /var/lib/raftmesh}
            - {name: tmp, mountPath: /tmp}
            - {name: settings, mountPath: /etc/raftmesh/settings, readOnly: true}
            {{- range $index, $secret := $secrets }}
            - {name: secret-{{ $index }}, mountPath: {{ toJson $secret.mountPath }}, readOnly: true}
            {{- end }}
      volumes:
        - {name: tmp, emptyDir: {}}
        - {name: settings, configMap: {name: {{ $name }}}}
        {{- range $index, $secret := $secrets }}
        - {name: secret-{{ $index }}, secret: {secretName: {{ toJson $secret.name }}, defaultMode: 288}}
        {{- end }}
  volumeClaimTemplates:
    - apiVersion: v1
      kind: PersistentVolumeClaim
      metadata: {name: data}
      spec:
        accessModes: [ReadWriteOnce]
        resources: {requests: {storage: {{ toJson $cp.persistence.size }}}}
        {{- with $cp.persistence.storageClass }}
        storageClassName: {{ toJson . }}
        {{- end }}
