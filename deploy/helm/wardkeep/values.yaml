# docs/guides/kubernetes.md explains the chart.

image:
  # wardkeep is in no public registry. Push the image of the release to yours, and name it here.
  repository: wardkeep
  # Default: the version of the chart.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Use "[::]" if pods have IPv6 addresses.
listenAddress: 0.0.0.0

# For the proxy's certificate.
clusterDomain: cluster.local

tls:
  # Without TLS, every pod that reaches the supervisor can change everything.
  enabled: true

# More namespaces that get the Secrets RELEASE-node and RELEASE-client, with which their pods join. They must exist.
# The namespace of the release always gets them.
namespaces: []

supervisor:
  # Default: 1 on a volume, or 3 with PostgreSQL.
  replicas: null
  # The supervisor's configuration file, in TOML.
  config: ""
  # Lets Prometheus read the metrics at port 7480 without a certificate.
  publicMetrics: false
  # The volume of a supervisor without PostgreSQL. It has the history, the jobs and the certificate authority.
  volume:
    size: 2Gi
    # null is the default class, and "" is none.
    storageClassName: null
  # The Service that names the pods. Default: that of an existing StatefulSet, or else the headless RELEASE-pods.
  serviceName: ""
  resources:
    requests: {cpu: 50m, memory: 64Mi}
    limits: {memory: 1Gi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []

postgresql:
  # Such as postgres://wardkeep@db/fleet. With it, the supervisors share this store and need no volume.
  url: ""
  # A Secret of yours with the keys `password`, and `secret`: 32 or more random characters that encrypt the authority.
  existingSecret: wardkeep-store

# A shared proxy, at port 7600 of the Service RELEASE-proxy.
proxy:
  enabled: true
  replicas: 2
  # By default, callers need a client certificate. With true, every pod that reaches the proxy calls without TLS, with
  # the proxy's identity: client/RELEASE-proxy-*.
  plaintextCallers: false
  # More flags of `wardkeep proxy`, such as ["--safe", "*/Get*"].
  args: []
  resources:
    requests: {cpu: 100m, memory: 64Mi}
    limits: {memory: 512Mi}
  podAnnotations: {}
  nodeSelector: {}
  tolerations: []
