{{- /* Pods of the chart 0.2.0 need their scripts until they are replaced. */ -}}
{{- $scripts := lookup "v1" "ConfigMap" .Release.Namespace (include "rookery.name" .) | dig "data" dict -}}
{{- if hasKey $scripts "member.sh" }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ include "rookery.name" . }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
data: {{- toYaml $scripts | nindent 2 }}
{{- end }}
