{{- /* The replicas write each caBundle. The dot is a map with `root`, `name`, `path` and `failurePolicy`. */}}
{{- define "raftmesh.webhook" -}}
- name: {{ .name }}.raftmesh.io
  admissionReviewVersions: [v1]
  sideEffects: None
  timeoutSeconds: 10
  failurePolicy: {{ .failurePolicy }}
  clientConfig:
    service: {namespace: {{ include "raftmesh.namespace" .root | toJson }}, name: {{ include "raftmesh.service" .root | toJson }}, path: {{ .path }}}
{{- end }}

{{- if include "raftmesh.usesApiServer" . }}
{{- $system := include "raftmesh.namespace" . }}
{{- $scope := dict "key" "kubernetes.io/metadata.name" "operator" "NotIn" "values" (list "kube-system") }}
{{- with .Values.namespaceAllowList }}
{{- $scope = dict "key" "kubernetes.io/metadata.name" "operator" "In" "values" (append . $system | uniq) }}
{{- end }}
{{- $accounts := list }}
{{- range append (.Values.controlPlane.exemptServiceAccounts | default list) (include "raftmesh.name" .) }}
{{- $accounts = append $accounts (printf "system:serviceaccount:%s:%s" $system .) }}
{{- end }}
{{- $users := dict "name" "not-the-control-plane" "expression" (printf "!(request.userInfo.username in %s)" (toJson $accounts)) }}
{{- $alive := dict "name" "not-being-deleted" "expression" "!has(object.metadata.deletionTimestamp)" }}
apiVersion: admissionregistration.k8s.io/v1
kind: MutatingWebhookConfiguration
metadata:
  name: {{ include "raftmesh.prefix" . }}-admission
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
webhooks:
  {{- include "raftmesh.webhook" (dict "root" . "name" "defaults" "path" "/default-kuma-io-v1alpha1" "failurePolicy" "Fail") | nindent 2 }}
    rules: [{apiGroups: [kuma.io], apiVersions: [v1alpha1], resources: ["*"], operations: [CREATE, UPDATE]}]
    namespaceSelector: {matchExpressions: [{{ toJson $scope }}]}
    matchConditions: {{ list $users $alive | toJson }}
  {{- if include "raftmesh.servesPods" . }}
  {{- $policy := .Values.controlPlane.injectorFailurePolicy }}
  {{- include "raftmesh.webhook" (dict "root" . "name" "namespace-injector" "path" "/inject-sidecar" "failurePolicy" $policy) | nindent 2 }}
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
    reinvocationPolicy: IfNeeded
    namespaceSelector:
      matchExpressions:
        - {{ toJson $scope }}
        - {key: kubernetes.io/metadata.name, operator: NotIn, values: [{{ toJson $system }}]}
        - {key: kuma.io/sidecar-injection, operator: In, values: [enabled, "true"]}
    objectSelector:
      matchExpressions:
        - {key: kuma.io/sidecar-injection, operator: NotIn, values: [enabled, disabled, "false", "no"]}
  {{- include "raftmesh.webhook" (dict "root" . "name" "pod-injector" "path" "/inject-sidecar" "failurePolicy" $policy) | nindent 2 }}
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
    reinvocationPolicy: IfNeeded
    namespaceSelector:
      matchExpressions:
        - {{ toJson $scope }}
        - {key: kuma.io/sidecar-injection, operator: Exists}
    objectSelector: {matchLabels: {kuma.io/sidecar-injection: enabled}}
  {{- include "raftmesh.webhook" (dict "root" . "name" "system-injector" "path" "/inject-sidecar" "failurePolicy" $policy) | nindent 2 }}
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [pods], operations: [CREATE]}]
    reinvocationPolicy: IfNeeded
    namespaceSelector:
      matchExpressions:
        - {key: kubernetes.io/metadata.name, operator: In, values: [{{ toJson $system }}]}
        - {key: kuma.io/sidecar-injection, operator: DoesNotExist}
    objectSelector: {matchLabels: {kuma.io/sidecar-injection: enabled}}
  {{- end }}
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingWebhookConfiguration
metadata:
  name: {{ include "raftmesh.prefix" . }}-admission
  labels:
    {{- include "raftmesh.labels" . | nindent 4 }}
webhooks:
  {{- include "raftmesh.webhook" (dict "root" . "name" "resources" "path" "/validate-kuma-io-v1alpha1" "failurePolicy" "Fail") | nindent 2 }}
    rules: [{apiGroups: [kuma.io], apiVersions: [v1alpha1], resources: ["*"], operations: [CREATE, UPDATE]}]
    namespaceSelector: {matchExpressions: [{{ toJson $scope }}]}
    matchConditions: {{ list $users $alive | toJson }}
  {{- include "raftmesh.webhook" (dict "root" . "name" "deletions" "path" "/validate-kuma-io-v1alpha1" "failurePolicy" "Ignore") | nindent 2 }}
    rules: [{apiGroups: [kuma.io], apiVersions: [v1alpha1], resources: ["*"], operations: [DELETE]}]
    namespaceSelector: {matchExpressions: [{{ toJson $scope }}]}
    matchConditions: {{ list $users | toJson }}
  {{- include "raftmesh.webhook" (dict "root" . "name" "secrets" "path" "/validate-v1-secret" "failurePolicy" "Ignore") | nindent 2 }}
    rules: [{apiGroups: [""], apiVersions: [v1], resources: [secrets], operations: [CREATE, UPDATE, DELETE]}]
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: {{ toJson $system }}}}
    matchConditions:
      - {{ toJson $users }}
      - name: of-the-mesh
        expression: "(object != null ? object : oldObject).type.startsWith('system.kuma.io/')"
{{- end }}
