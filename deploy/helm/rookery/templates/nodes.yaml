{{- $name := include "rookery.name" . -}}
{{- /* Kubernetes ends all surplus pods at once: sessions with two of their three replicas there would have no majority. */ -}}
{{- $runs := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int -}}
{{- if gt $runs (add .Values.nodes 1 | int) -}}
{{- fail (printf "%d nodes run: lower `nodes` by one at a time, and remove the node from the cluster first (docs/operations/kubernetes.md)" $runs) -}}
{{- end -}}
{{- $image := printf "%s:%s" .Values.image.repository (.Values.image.tag | default .Chart.AppVersion) -}}
{{- /* `helm upgrade --reuse-values` from an earlier chart has no such section. */ -}}
{{- $s3 := .Values.s3 | default dict -}}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
data:
  # Here and not in the pods, which would all start again when nodes are added.
  nodes: |
    {{- range $i := until (int .Values.nodes) }}
    {{ $name }}-{{ $i }}.{{ $name }}-nodes.{{ $.Release.Namespace }}.svc
    {{- end }}
  {{- range $script := list "member.sh" "stop.sh" }}
  {{ $script }}: |
    {{- $.Files.Get (printf "files/%s" $script) | trim | nindent 4 }}
  {{- end }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels: {{- include "rookery.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ .Values.nodes }}
  # After all nodes were down, none serves before most of them run: they must not wait for each other.
  podManagementPolicy: Parallel
  # One node at a time. With the policy above, Kubernetes does not look whether the others are well: stop.sh does.
  updateStrategy: {type: RollingUpdate}
  selector:
    matchLabels: {{- include "rookery.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- include "rookery.selector" . | nindent 8 }}
      annotations:
        prometheus.io/scrape: "true"
        prometheus.io/port: "7948"
    spec:
      # The variables that Kubernetes makes of services' names would be taken for settings.
      enableServiceLinks: false
      automountServiceAccountToken: false
      {{- with .Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      # A node stops within a minute. The rest is for stop.sh, which may wait for other nodes, and drains this one.
      terminationGracePeriodSeconds: 3600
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
          whenUnsatisfiable: ScheduleAnyway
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
          command: [/bin/sh, /etc/rookery/member/member.sh]
          env:
            {{- include "rookery.environment" . | nindent 12 }}
            - name: SECRET
              value: {{ include "rookery.joinSecret" . }}
          securityContext: {{- include "rookery.security" . | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery}
            - {name: member, mountPath: /etc/rookery/member}
            - {name: join, mountPath: /etc/rookery/join}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/rookery/tls}
            {{- end }}
      containers:
        - name: rookery
          image: {{ $image }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          args: [serve]
          env:
            {{- include "rookery.environment" . | nindent 12 }}
            {{- if $s3.caSecret }}
            - {name: AWS_CA_BUNDLE, value: /etc/rookery/s3/ca.crt}
            {{- end }}
          {{- with $s3.secret }}
          envFrom:
            - secretRef: {name: {{ quote . }}}
          {{- end }}
          ports:
            - {name: peers, containerPort: 7946}
            - {name: admin, containerPort: 7947}
            - {name: http, containerPort: 7948}
          lifecycle:
            preStop:
              exec:
                command: [/bin/sh, /etc/rookery/member/stop.sh, "3540", {{ $name }}-ready.{{ .Release.Namespace }}.svc]
          # Serving clients is what a rolling update waits for.
          readinessProbe:
            httpGet: {path: /readyz, port: http}
            periodSeconds: 5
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
          securityContext: {{- include "rookery.security" . | nindent 12 }}
          resources: {{- toYaml .Values.resources | nindent 12 }}
          volumeMounts:
            - {name: data, mountPath: /var/lib/rookery}
            - {name: member, mountPath: /etc/rookery/member}
            {{- if .Values.tls.secret }}
            - {name: tls, mountPath: /etc/rookery/tls}
            {{- end }}
            {{- if $s3.caSecret }}
            - {name: s3, mountPath: /etc/rookery/s3}
            {{- end }}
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
        - name: member
          configMap: {name: {{ $name }}}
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
