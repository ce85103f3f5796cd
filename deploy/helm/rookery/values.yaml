# The image that the Containerfile makes, in a registry that the cluster reaches.
image:
  repository: rookery
  # Default: the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# An odd number: a majority must run. docs/operations/kubernetes.md says how to change it later.
nodes: 3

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

# The secret with the join token of new nodes. It must stay: without it, the first node founds a cluster if its disk is empty.
join:
  secret: ""   # Default: the release's name and "-join".

# For ingests that deliver to S3.
s3:
  # A secret whose keys become variables of the nodes, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  secret: ""
  # A secret with ca.crt, the authority of a store's certificate.
  caSecret: ""

# An existing service account for the nodes, such as one with a role for S3. Default: the namespace's default one.
serviceAccountName: ""

# The service for clients. The type LoadBalancer admits clients from outside Kubernetes.
service:
  type: ClusterIP
  annotations: {}
  ports:
    mqtts: 8883
    wss: 8884

storage:
  size: 10Gi
  # Default: the cluster's default class.
  className: ""

resources:
  requests:
    cpu: 500m
    memory: 512Mi

nodeSelector: {}
tolerations: []
