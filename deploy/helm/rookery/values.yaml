# The image that the Containerfile makes, in a registry that the cluster reaches.
image:
  repository: rookery
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Change it to grow or shrink the cluster. With autoscaling, it is the minimum.
nodes: 3

# A HorizontalPodAutoscaler. Each change moves replicas and clients, so it acts slowly.
autoscaling:
  enabled: false
  maxNodes: 9
  metrics:
    - type: Resource
      resource: {name: cpu, target: {type: Utilization, averageUtilization: 70}}
  behavior:
    scaleUp:
      stabilizationWindowSeconds: 180
      policies: [{type: Pods, value: 2, periodSeconds: 300}]
    scaleDown:
      stabilizationWindowSeconds: 1800
      policies: [{type: Pods, value: 1, periodSeconds: 900}]

# Clients a second that each crowded node disconnects after a pod has started, so that they spread. 0: none.
rebalanceRate: 10

# How long a terminating pod may wait for other nodes, or for its removal.
terminationGracePeriodSeconds: 3600

topology:
  # Take node.region and node.zone from the labels of each pod's machine. This creates a ClusterRole that reads nodes.
  fromNodes: false
  # An even spread of the pods over zones: "required" or "preferred".
  zones: preferred

# Each node gets its own machine: "required", or "preferred" if there are fewer machines than nodes.
antiAffinity: required

# Brokers have host names below it: BROKER.NAMESPACE.DOMAIN. Fixed once there are clients.
domain: rookery.localhost

# More settings, by their names in docs/reference/config.md.
settings: {}
#  limits.connections: 50000
#  listeners.mqtt: 0.0.0.0:1883

# A secret with tls.crt and tls.key for clients' connections, such as cert-manager makes. Default: certificates of the
# cluster's own authority.
tls:
  secret: ""

# The console, REST and gRPC with TLS, at the service NAME-console.
console:
  enabled: false
  # As `service`, without `ports`.
  service:
    type: ClusterIP

backup:
  # s3://BUCKET/PREFIX, or /backups with a claim. Empty: no scheduled backups.
  to: ""
  every: 6h
  keep: 28
  # An existing ReadWriteMany claim, which all pods mount at /backups.
  claim: ""
  # A secret whose entry `key` encrypts the backups: 64 hexadecimal digits.
  keySecret: ""

restore:
  # The backup from which a new cluster starts, or the directory or prefix whose newest one to take.
  # It must differ from backup.to.
  from: ""

# Only for upgrades from 0.2.0: while this secret has a token, no pod creates a new cluster.
join:
  secret: ""   # Default: the release's name and "-join".

# For ingests and backups in S3.
s3:
  # A secret whose keys become variables of the nodes, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secret: ""
  # A secret with ca.crt, the authority of a store's certificate.
  caSecret: ""

# An existing service account for the nodes, such as one with a role for S3. Default: the chart creates one.
serviceAccountName: ""
# For the one that the chart creates.
serviceAccountAnnotations: {}

# The service for clients. The type LoadBalancer admits clients from outside Kubernetes.
service:
  type: ClusterIP
  annotations: {}
  # "Local" keeps the addresses of clients.
  externalTrafficPolicy: ""
  loadBalancerClass: ""
  loadBalancerSourceRanges: []
  ports:
    mqtts: 8883
    wss: 8884

storage:
  # Fixed after the installation.
  size: 10Gi
  # Expands all volumes to this size, if their storage class allows it.
  growTo: ""
  # Default: the cluster's default class.
  className: ""

resources:
  requests:
    cpu: 500m
    memory: 2Gi
# Without resources.limits.memory, the request is also the limit. A node fits its memory budgets into the limit.
limitMemory: true

nodeSelector: {}
tolerations: []
priorityClassName: ""
podAnnotations: {}
podLabels: {}

# For the node and its init container, in the format of Kubernetes.
extraEnv: []
extraEnvFrom: []
extraVolumes: []
extraVolumeMounts: []
