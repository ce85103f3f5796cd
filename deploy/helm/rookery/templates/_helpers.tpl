{{- define "rookery.name" -}}
{{- if contains "rookery" .Release.Name -}}
{{- .Release.Name | trunc 40 | trimSuffix "-" -}}
{{- else -}}
{{- printf "%s-rookery" (.Release.Name | trunc 32 | trimSuffix "-") -}}
{{- end -}}
{{- end -}}

{{- define "rookery.selector" -}}
app.kubernetes.io/name: rookery
app.kubernetes.io/instance: {{ .Release.Name }}
{{- end -}}

{{- define "rookery.labels" -}}
{{ include "rookery.selector" . }}
app.kubernetes.io/version: {{ .Chart.AppVersion | quote }}
app.kubernetes.io/managed-by: {{ .Release.Service }}
helm.sh/chart: {{ .Chart.Name }}-{{ .Chart.Version }}
{{- end -}}

{{- define "rookery.joinSecret" -}}
{{- .Values.join.secret | default (printf "%s-join" (include "rookery.name" .)) -}}
{{- end -}}

{{/* The settings of a node, as variables. The user's own win. */}}
{{- define "rookery.environment" -}}
{{- $nodes := printf "%s-nodes.%s.svc" (include "rookery.name" .) .Release.Namespace -}}
{{- $names := list -}}
{{- range $service := list (include "rookery.name" .) (printf "%s-console" (include "rookery.name" .)) -}}
{{- $qualified := printf "%s.%s" $service $.Release.Namespace -}}
{{- range $name := list $service $qualified (printf "%s.svc" $qualified) (printf "%s.svc.cluster.local" $qualified) -}}
{{- /* Names inside the domain belong to brokers. */ -}}
{{- if not (hasSuffix (printf ".%s" $.Values.domain) $name) -}}
{{- $names = append $names $name -}}
{{- end -}}
{{- end -}}
{{- end -}}
{{- $settings := dict
  "node.data_dir" "/var/lib/rookery"
  "node.domain" .Values.domain
  "node.names" (join "," $names)
  "cluster.advertise" (printf "$(ROOKERY_NODE_NAME).%s:7946" $nodes)
  "cluster.rebalance_rate" (.Values.rebalanceRate | default 0)
  "api.grpc" "0.0.0.0:7947"
  "api.http" "0.0.0.0:7948" -}}
{{- if .Values.tls.secret -}}
{{- $_ := set $settings "listeners.tls_cert" "/etc/rookery/tls/tls.crt" -}}
{{- $_ := set $settings "listeners.tls_key" "/etc/rookery/tls/tls.key" -}}
{{- end -}}
{{- if (.Values.console).enabled -}}
{{- $_ := set $settings "api.rest" "0.0.0.0:7949" -}}
{{- end -}}
{{- with .Values.backup -}}
{{- if and .to (not (hasPrefix "s3://" .to)) (not .claim) (not $.Values.extraVolumeMounts) -}}
{{- fail "backup.to must be s3://BUCKET/PREFIX, or /backups together with backup.claim" -}}
{{- end -}}
{{- range $key, $value := pick . "to" "every" "keep" -}}
{{- $_ := set $settings (printf "backup.%s" $key) $value -}}
{{- end -}}
{{- if .keySecret -}}
{{- $_ := set $settings "backup.key" "env:BACKUP_KEY" -}}
{{- end -}}
{{- end -}}
{{- $settings = mergeOverwrite $settings .Values.settings -}}
{{- with (.Values.restore).from -}}
{{- if eq (clean .) (get $settings "backup.to" | toString | clean) -}}
{{- fail "backup.to must differ from restore.from: the restored cluster is a new one, and needs its own prefix or directory" -}}
{{- end -}}
{{- end -}}
- name: ROOKERY_NODE_NAME
  valueFrom: {fieldRef: {fieldPath: metadata.name}}
{{- range $name, $value := $settings }}
- name: ROOKERY_{{ $name | upper | replace "." "_" }}
  value: {{ (kindIs "float64" $value | ternary (int64 $value) $value) | toString | quote }}
{{- end }}
{{- end -}}

{{/* What the init container and the node have in common. It ends with the list of mounts. */}}
{{- define "rookery.container" -}}
{{- $s3 := .Values.s3 | default dict -}}
{{- $resources := deepCopy (.Values.resources | default dict) -}}
{{- if and .Values.limitMemory ($resources.requests).memory -}}
{{- $resources = merge $resources (dict "limits" (dict "memory" $resources.requests.memory)) -}}
{{- end -}}
env:
  {{- include "rookery.environment" . | nindent 2 }}
  - name: KUBERNETES_NODE
    valueFrom: {fieldRef: {fieldPath: spec.nodeName}}
  {{- if $s3.caSecret }}
  - {name: AWS_CA_BUNDLE, value: /etc/rookery/s3/ca.crt}
  {{- end }}
  {{- with (.Values.backup).keySecret }}
  - name: BACKUP_KEY
    valueFrom: {secretKeyRef: {name: {{ quote . }}, key: key}}
  {{- end }}
  {{- with .Values.extraEnv }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- if or $s3.secret .Values.extraEnvFrom }}
envFrom:
  {{- with $s3.secret }}
  - secretRef: {name: {{ quote . }}}
  {{- end }}
  {{- with .Values.extraEnvFrom }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end }}
securityContext: {{- include "rookery.security" . | nindent 2 }}
resources: {{- toYaml $resources | nindent 2 }}
volumeMounts:
  - {name: data, mountPath: /var/lib/rookery}
  {{- if .Values.tls.secret }}
  - {name: tls, mountPath: /etc/rookery/tls}
  {{- end }}
  {{- if $s3.caSecret }}
  - {name: s3, mountPath: /etc/rookery/s3}
  {{- end }}
  {{- if (.Values.backup).claim }}
  - {name: backups, mountPath: /backups}
  {{- end }}
  {{- if (.Values.topology).fromNodes }}
  - {name: topology, mountPath: /run/rookery}
  {{- end }}
  {{- with .Values.extraVolumeMounts }}
  {{- toYaml . | nindent 2 }}
  {{- end }}
{{- end -}}

{{/* The type of a service, and the options that depend on it. */}}
{{- define "rookery.exposure" -}}
{{- $type := .type | default "ClusterIP" -}}
type: {{ $type }}
{{- if and .externalTrafficPolicy (eq $type "ClusterIP") }}
{{- fail "externalTrafficPolicy needs a service of the type NodePort or LoadBalancer" }}
{{- end }}
{{- range $key, $value := pick . "externalTrafficPolicy" "loadBalancerClass" "loadBalancerSourceRanges" }}
{{- if $value }}
{{ $key }}: {{ toJson $value }}
{{- end }}
{{- end }}
{{- end -}}

{{- define "rookery.security" -}}
allowPrivilegeEscalation: false
readOnlyRootFilesystem: true
capabilities: {drop: [ALL]}
{{- end -}}
