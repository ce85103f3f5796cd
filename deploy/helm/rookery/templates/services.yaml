# Clients connect here: only nodes that serve are behind it.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rookery.name" . }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.service.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "rookery.exposure" .Values.service | nindent 2 }}
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    {{- range $name, $port := .Values.service.ports }}
    - {name: {{ $name }}, port: {{ $port }}, targetPort: {{ $port }}}
    {{- end }}
---
# Gives each node a name that stays. Nodes find each other before they serve.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rookery.name" . }}-nodes
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - {name: peers, port: 7946}
    - {name: probes, port: 7946, protocol: UDP}
    - {name: admin, port: 7947}
    - {name: http, port: 7948}
---
# Has an address in DNS while any node is ready and is not to stop, for the preStop hook.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rookery.name" . }}-ready
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  clusterIP: None
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - {name: http, port: 7948}
{{- if (.Values.console).enabled }}
---
# The console and both administration APIs.
apiVersion: v1
kind: Service
metadata:
  name: {{ include "rookery.name" . }}-console
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with (.Values.console.service).annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  {{- include "rookery.exposure" (.Values.console.service | default dict) | nindent 2 }}
  selector: {{- include "rookery.selector" . | nindent 4 }}
  ports:
    - {name: https, port: 7949}
    - {name: admin, port: 7947}
{{- end }}
