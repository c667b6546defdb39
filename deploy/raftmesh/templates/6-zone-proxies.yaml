{{- /* They are not injected: they need no redirection, and a pod that is created before the webhooks would stay bare. */}}
{{- range $type, $proxy := dict "ingress" .Values.ingress "egress" .Values.egress }}
{{- if $proxy.enabled }}
{{- $name := printf "%s-%s" (include "raftmesh.prefix" $) $type }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" $ | nindent 2 }}
  {{- with $proxy.serviceAccountAnnotations }}
  annotations: {{ toJson . }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" $ | nindent 2 }}
  {{- with $proxy.service.annotations }}
  annotations: {{ toJson . }}
  {{- end }}
spec:
  {{- include "raftmesh.exposure" $proxy.service | nindent 2 }}
  selector: {app: {{ $name }}}
  ports:
    - name: {{ $type }}
      port: {{ $proxy.service.port }}
      targetPort: {{ if eq $type "ingress" }}10001{{ else }}10002{{ end }}
      {{- with $proxy.service.nodePort }}
      nodePort: {{ . }}
      {{- end }}
{{- if $proxy.podDisruptionBudget.enabled }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" $ | nindent 2 }}
spec:
  maxUnavailable: 1
  selector: {matchLabels: {app: {{ $name }}}}
{{- end }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}
  {{- include "raftmesh.metadata" $ | nindent 2 }}
spec:
  replicas: {{ $proxy.replicas }}
  selector: {matchLabels: {app: {{ $name }}}}
  strategy: {rollingUpdate: {maxSurge: 1, maxUnavailable: 0}}
  template:
    metadata:
      labels:
        {{- include "raftmesh.podLabels" (dict "root" $ "name" $name "component" $type "values" $proxy) | nindent 8 }}
      annotations:
        kuma.io/{{ $type }}: enabled
        {{- $evictable := dict "cluster-autoscaler.kubernetes.io/safe-to-evict-local-volumes" "work,tmp" }}
        {{- range $key, $value := mergeOverwrite $evictable ($proxy.podAnnotations | default dict) }}
        {{ toJson $key }}: {{ toJson $value }}
        {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 40
      securityContext: {{ include "raftmesh.podSecurityContext" $ }}
      {{- if $.Values.global.imagePullSecrets }}
      imagePullSecrets: {{ include "raftmesh.pullSecrets" $ }}
      {{- end }}
      {{- $node := dict "topologyKey" "kubernetes.io/hostname" "labelSelector" (dict "matchLabels" (dict "app" $name)) }}
      {{- $apart := dict "preferredDuringSchedulingIgnoredDuringExecution" (list (dict "weight" 100 "podAffinityTerm" $node)) }}
      {{- include "raftmesh.scheduling" (dict "name" $name "values" $proxy "antiAffinity" $apart) | nindent 6 }}
      containers:
        - name: {{ $type }}
          image: {{ include "raftmesh.image" $ | toJson }}
          imagePullPolicy: {{ include "raftmesh.pullPolicy" $ }}
          args:
            - dp
            - run
            - --pod
            - --cache-dir=/var/lib/raftmesh/cache
            - --proxy-type={{ $type }}
            - --log-level={{ $proxy.logLevel }}
            - --cp-address=https://{{ include "raftmesh.service" $ }}.{{ include "raftmesh.namespace" $ }}.svc:5678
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
          resources: {{ $proxy.resources | default dict | toJson }}
          securityContext: {{ mergeOverwrite (include "raftmesh.restricted" $ | fromYaml) ($proxy.containerSecurityContext | default dict) | toJson }}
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
              {{- with include "raftmesh.serverSecret" $ }}
              - secret: {name: {{ toJson . }}, items: [{key: ca.crt, path: ca.crt}]}
              {{- else }}
              - secret: {name: {{ include "raftmesh.prefix" $ }}-replicas, items: [{key: ca.pem, path: ca.crt}]}
              {{- end }}
{{- end }}
{{- end }}
