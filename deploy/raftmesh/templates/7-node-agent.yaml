{{- if .Values.nodeAgent.enabled }}
{{- if not (include "raftmesh.servesPods" .) }}
{{- fail "nodeAgent.enabled: requires controlPlane.mode zone and controlPlane.environment kubernetes" }}
{{- end }}
{{- $agent := .Values.nodeAgent }}
{{- $name := printf "%s-node-agent" (include "raftmesh.prefix" .) }}
{{- $namespace := $agent.namespace | default (include "raftmesh.namespace" .) }}
{{- $served := list }}
{{- with .Values.namespaceAllowList }}{{ $served = append . (include "raftmesh.namespace" $) | uniq }}{{ end }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" $name "namespace" $namespace) | toJson }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  namespace: {{ toJson $namespace }}
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
{{- if not .Values.skipRBAC }}
---
# The agent writes nothing to the API server.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name }}
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [pods], verbs: [list, watch]}
{{- range $served }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  namespace: {{ toJson . }}
  labels:
    {{- include "raftmesh.labels" $ | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects: {{ $subjects }}
{{- end }}
{{- if not $served }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name }}
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name }}}
subjects: {{ $subjects }}
{{- end }}
{{- end }}
---
apiVersion: apps/v1
kind: DaemonSet
metadata:
  name: {{ $name }}
  namespace: {{ toJson $namespace }}
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
spec:
  selector: {matchLabels: {app: {{ $name }}}}
  # Running pods do not need the agent, and new ones wait for it.
  updateStrategy: {rollingUpdate: {maxUnavailable: 10%}}
  template:
    metadata:
      labels:
        {{- include "raftmesh.podLabels" (dict "root" . "name" $name "component" "node-agent" "values" $agent) | nindent 8 }}
      {{- with $agent.podAnnotations }}
      annotations: {{ toJson . }}
      {{- end }}
    spec:
      serviceAccountName: {{ $name }}
      enableServiceLinks: false
      terminationGracePeriodSeconds: 10
      nodeSelector: {{ mergeOverwrite (dict "kubernetes.io/os" "linux") ($agent.nodeSelector | default dict) | toJson }}
      tolerations: {{ $agent.tolerations | default list | toJson }}
      {{- with $agent.affinity }}
      affinity: {{ toJson . }}
      {{- end }}
      {{- with $agent.priorityClassName }}
      priorityClassName: {{ toJson . }}
      {{- end }}
      {{- if .Values.global.imagePullSecrets }}
      imagePullSecrets: {{ include "raftmesh.pullSecrets" . }}
      {{- end }}
      containers:
        - name: agent
          image: {{ include "raftmesh.image" . | toJson }}
          imagePullPolicy: {{ include "raftmesh.pullPolicy" . }}
          args:
            - node-agent
            - run
            - --node=$(NODE_NAME)
            - --netns-dir=/host/netns
            {{- range $served }}
            - --namespace={{ . }}
            {{- end }}
          env:
            - name: NODE_NAME
              valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
            - {name: XTABLES_LOCKFILE, value: /tmp/xtables.lock}
          readinessProbe: {httpGet: {path: /ready, port: 9902}, periodSeconds: 2, timeoutSeconds: 3}
          resources: {{ $agent.resources | default dict | toJson }}
          # Neither privileged, nor in a namespace of the host. SYS_ADMIN is for setns, the others for iptables.
          securityContext:
            runAsUser: 0
            runAsGroup: 0
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL], add: [SYS_ADMIN, NET_ADMIN, NET_RAW]}
            seccompProfile: {type: RuntimeDefault}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: netns, mountPath: /host/netns, readOnly: true, mountPropagation: HostToContainer}
      volumes:
        - {name: tmp, emptyDir: {sizeLimit: 1M}}
        - name: netns
          hostPath: {path: {{ toJson $agent.netnsDir }}, type: DirectoryOrCreate}
{{- end }}
