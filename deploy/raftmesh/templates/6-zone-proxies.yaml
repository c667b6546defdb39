{{- /* They are not injected: they need no redirection, and a pod that is created before the webhooks would stay bare. */}}
{{- range $type, $proxy := dict "ingress" .Values.ingress "egress" .Values.egress }}
{{- if $proxy.enabled }}
{{- $name := printf "%s-%s" (include "prefix" $) $type }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "metadata" $ | nindent 2 }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "metadata" $ | nindent 2 }}
  {{- with $proxy.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  type: {{ $proxy.service.type }}
  selector: {app: {{ $name }}}
  ports:
    - name: {{ $type }}
      port: {{ $proxy.service.port }}
      targetPort: {{ if eq $type "ingress" }}10001{{ else }}10002{{ end }}
      {{- with $proxy.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "metadata" $ | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: {{ $name }}}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "metadata" $ | nindent 2 }}
spec:
  replicas: {{ $proxy.replicas }}
  selector: {matchLabels: {app: {{ $name }}}}
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    metadata:
      labels:
        app: {{ $name }}
        kuma.io/sidecar-injection: disabled
        {{- include "labels" $ | nindent 8 }}
      annotations:
        kuma.io/{{ $type }}: enabled
        {{- range $key, $value := $proxy.podAnnotations }}
        {{ toJson $key }}: {{ toJson $value }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext: {{ toJson $.Values.controlPlane.podSecurityContext }}
      {{- if $.Values.global.imagePullSecrets }}
      imagePullSecrets: {{ include "pullSecrets" $ }}
      {{- end }}
      {{- with $proxy.nodeSelector }}
      nodeSelector: {{ toJson . }}
      {{- end }}
      {{- with $proxy.tolerations }}
      tolerations: {{ toJson . }}
      {{- end }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm: {topologyKey: kubernetes.io/hostname, labelSelector: {matchLabels: {app: {{ $name }}}}}
      containers:
        - name: {{ $type }}
          image: {{ include "image" $ | toJson }}
          imagePullPolicy: {{ $.Values.global.image.pullPolicy }}
          args:
            - dp
            - run
            - --pod
            - --cache-dir=/var/lib/raftmesh/cache
            - --proxy-type={{ $type }}
            - --log-level={{ $proxy.logLevel }}
            - --cp-address=https://{{ include "service" $ }}.{{ $.Release.Namespace }}.svc:5678
            - --ca-cert-file=/etc/raftmesh/proxy/ca.crt
            - --dataplane-token-file=/etc/raftmesh/proxy/token
          env:
            - name: POD_NAME
              valueFrom: {fieldRef: {fieldPath: metadata.name}}
            - name: POD_NAMESPACE
              valueFrom: {fieldRef: {fieldPath: metadata.namespace}}
          readinessProbe: {httpGet: {path: /ready, port: 9902}, periodSeconds: 2, timeoutSeconds: 3}
          # No preStop hook: SIGTERM drains, but after `dp drain` it would not wait for open connections.
          livenessProbe: {httpGet: {path: /live, port: 9902}, initialDelaySeconds: 60, timeoutSeconds: 3, failureThreshold: 6}
          resources: {{ toJson $proxy.resources }}
          securityContext:
            {{- include "restricted" $ | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: work, mountPath: /var/lib/raftmesh}
            - {name: proxy, mountPath: /etc/raftmesh/proxy, readOnly: true}
      volumes:
        - {name: work, emptyDir: {}}
        - {name: tmp, emptyDir: {}}
        - name: proxy
          projected:
            sources:
              - serviceAccountToken: {path: token, audience: raftmesh, expirationSeconds: 3600}
              {{- with $.Values.controlPlane.tls.general.secretName }}
              - secret: {name: {{ toJson . }}, items: [{key: ca.crt, path: ca.crt}]}
              {{- else }}
              - secret: {name: {{ include "prefix" $ }}-replicas, items: [{key: ca.pem, path: ca.crt}]}
              {{- end }}
{{- end }}
{{- end }}
