{{- if (.Values.autoscaling).enabled }}
apiVersion: autoscaling/v2
kind: HorizontalPodAutoscaler
metadata:
  name: {{ include "rookery.name" . }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  scaleTargetRef: {apiVersion: apps/v1, kind: StatefulSet, name: {{ include "rookery.name" . }}}
  minReplicas: {{ .Values.nodes }}
  maxReplicas: {{ required "autoscaling.maxNodes is missing" .Values.autoscaling.maxNodes }}
  {{- with .Values.autoscaling.metrics }}
  metrics: {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.autoscaling.behavior }}
  behavior: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
