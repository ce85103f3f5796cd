{{- $name := include "rookery.name" . -}}
{{- $image := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- /* `helm upgrade --reuse-values` from an earlier chart lacks the newer values. */ -}}
{{- $s3 := .Values.s3 | default dict -}}
{{- $backup := .Values.backup | default dict -}}
{{- $topology := (.Values.topology).fromNodes -}}
{{- $grace := .Values.terminationGracePeriodSeconds | default 3600 | int -}}
{{- $replicas := .Values.nodes -}}
{{- /* Without the field, Kubernetes would shrink the cluster to one node when the autoscaler is enabled. */ -}}
{{- if (.Values.autoscaling).enabled -}}
{{- $replicas = lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" .Values.nodes -}}
{{- end -}}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
  {{- with .Values.storage.growTo }}
  annotations:
    rookery/volume-size: {{ quote . }}
  {{- end }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ $replicas }}
  # After all nodes were down, none serves before most of them run: they must not wait for each other.
  podManagementPolicy: Parallel
  # One node at a time. With the policy above, Kubernetes does not look whether the others are healthy: the preStop hook does.
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {{- include "rookery.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "rookery.selector" . | fromYaml) (.Values.podLabels | default dict) | toYaml | nindent 8 }}
      {{- $scrape := dict "prometheus.io/scrape" "true" "prometheus.io/port" "7948" }}
      annotations: {{- mergeOverwrite $scrape (.Values.podAnnotations | default dict) | toYaml | nindent 8 }}
    spec:
      # The variables that Kubernetes makes of services' names would be taken for settings.
      enableServiceLinks: false
      automountServiceAccountToken: true
      serviceAccountName: {{ .Values.serviceAccountName | default $name | quote }}
      {{- with .Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      terminationGracePeriodSeconds: {{ $grace }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 10001
        runAsGroup: 10001
        fsGroup: 10001
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: {type: RuntimeDefault}
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets: {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels: {{- include "rookery.selector" . | nindent 18 }}
          {{- else }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels: {{- include "rookery.selector" . | nindent 20 }}
          {{- end }}
      topologySpreadConstraints:
        - topologyKey: topology.kubernetes.io/zone
          maxSkew: 1
          whenUnsatisfiable: {{ eq ((.Values.topology).zones | default "") "required" | ternary "DoNotSchedule" "ScheduleAnyway" }}
          labelSelector:
            matchLabels: {{- include "rookery.selector" . | nindent 14 }}
      {{- with .Values.nodeSelector }}
      nodeSelector: {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations: {{- toYaml . | nindent 8 }}
      {{- end }}
      initContainers:
        - name: member
          image: {{ $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args:
            - kubernetes
            - prepare
            - --old-join-token=/etc/rookery/join/token
            {{- with (.Values.restore).from }}
            - {{ printf "--restore=%s" . | quote }}
            {{- end }}
            {{- if $topology }}
            - --topology-of=$(KUBERNETES_NODE)
            - --topology-file=/run/rookery/topology.toml
            {{- end }}
          {{- include "rookery.container" . | nindent 10 }}
            - {name: join, mountPath: /etc/rookery/join}
      containers:
        - name: rookery
          image: {{ $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [kubernetes, serve{{ if $topology }}, --config=/run/rookery/topology.toml{{ end }}]
          {{- include "rookery.container" . | nindent 10 }}
          ports:
            - {name: peers, containerPort: 7946}
            - {name: admin, containerPort: 7947}
            - {name: http, containerPort: 7948}
          lifecycle:
            preStop:
              exec:
                command:
                  - rookery
                  - kubernetes
                  - stop
                  - --grace-period={{ $grace }}s
                  - --ready-pods={{ $name }}-ready.{{ .Release.Namespace }}.svc
                  # The log of a container is what its first process writes.
                  - --log=/proc/1/fd/2
          # Serving clients is what a rolling update waits for.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
            timeoutSeconds: 3
            failureThreshold: 2
          # A node that waits for others is well. One that does not answer at all for minutes is started again.
          startupProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 10
            failureThreshold: 90
            terminationGracePeriodSeconds: 60
          livenessProbe:
            httpGet: {path: /healthz, port: http}
            periodSeconds: 20
            timeoutSeconds: 5
            failureThreshold: 9
            terminationGracePeriodSeconds: 60
        # All processes of a container end with the node, so its watchdog needs a container of its own.
        - name: watchdog
          image: {{ $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [watchdog, --data-dir, /var/lib/rookery]
          securityContext: {{- include "rookery.security" . | nindent 12 }}
          resources:
            requests: {cpu: 10m, memory: 16Mi}
            limits: {memory: 128Mi}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery, readOnly: true}
      volumes:
        {{- if $topology }}
        - {name: topology, emptyDir: {}}
        {{- end }}
        {{- with $backup.claim }}
        - name: backups
          persistentVolumeClaim: {claimName: {{ quote . }}}
        {{- end }}
        {{- with .Values.extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
        - name: join
          secret: {secretName: {{ include "rookery.joinSecret" . }}, optional: true}
        {{- if .Values.tls.secret }}
        - name: tls
          secret: {secretName: {{ .Values.tls.secret }}}
        {{- end }}
        {{- with $s3.caSecret }}
        - name: s3
          secret: {secretName: {{ quote . }}, items: [{key: ca.crt, path: ca.crt}]}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
      spec:
        accessModes: [ReadWriteOnce]
        {{- with .Values.storage.className }}
        storageClassName: {{ . }}
        {{- end }}
        resources:
          requests: {storage: {{ .Values.storage.size }}}
