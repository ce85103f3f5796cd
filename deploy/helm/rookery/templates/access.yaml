{{- $name := include "rookery.name" . -}}
{{- $account := dict "kind" "ServiceAccount" "name" (.Values.serviceAccountName | default $name) "namespace" .Release.Namespace -}}
# The nodes fill this secret. It outlives the release, as the volumes do, so that an empty pod never creates a second cluster.
apiVersion: v1
kind: Secret
metadata:
  name: {{ $name }}-cluster
  labels: {{- include "rookery.labels" . | nindent 4 }}
  annotations:
    helm.sh/resource-policy: keep
{{- if not .Values.serviceAccountName }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.serviceAccountAnnotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
{{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
rules:
  - {apiGroups: [apps], resources: [statefulsets], resourceNames: [{{ $name }}], verbs: [get]}
  - {apiGroups: [""], resources: [secrets], resourceNames: [{{ $name }}-cluster], verbs: [get, patch]}
  {{- if .Values.storage.growTo }}
  - apiGroups: [""]
    resources: [persistentvolumeclaims]
    resourceNames: [{{ range until 64 }}data-{{ $name }}-{{ . }}, {{ end }}]
    verbs: [patch]
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name }}}
subjects: [{{ toJson $account }}]
{{- if (.Values.topology).fromNodes }}
{{- $role := printf "%s.%s" $name .Release.Namespace }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $role }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
rules:
  - {apiGroups: [""], resources: [nodes], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $role }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $role }}}
subjects: [{{ toJson $account }}]
{{- end }}
