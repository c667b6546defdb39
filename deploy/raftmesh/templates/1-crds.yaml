{{- include "raftmesh.check" . }}
{{- /* Not in the folder crds/, which Helm never upgrades. Their annotations keep them at an uninstall. */}}
{{- if and .Values.installCrds (include "raftmesh.usesApiServer" .) }}
{{ .Files.Get "files/crds.yaml" }}
{{- end }}
