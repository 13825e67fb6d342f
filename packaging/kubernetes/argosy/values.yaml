# See "Kubernetes" in the manual.

image:
  # Required: the repository to which you have pushed the image.
  repository: ""
  # The default is the version of the chart.
  tag: ""
  # `sha256:` and the digest in your registry. If it is set, it selects the image whatever the tag is.
  digest: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# 1, 3, 5 or 7. Before you lower it, read the manual.
replicas: 3

# The name of a Secret whose key `secret` has at least 32 random characters. Anyone who reads it can join the cluster and
# obtain its keys. If empty, the chart generates one; that needs `helm install`, and does not work with `helm template`.
existingBootstrapSecret: ""

# Objects in the format of `argosy apply`. They are applied when the cluster is created and whenever this list changes.
objects: []
# Gives the users in `objects` the files that their new folders already have. Without it, such a list is not applied. Turn it off again afterwards.
adoptFiles: false

# The volume of each node for its configuration and audit log. It must not be a network file system. See "Sizing" in the manual.
data:
  size: 40Gi
  storageClass: null

# A ReadWriteMany claim to mount at /srv/argosy on all nodes. Leave it empty if the files are in a bucket.
files:
  existingClaim: ""

# Publishes the ports of Argosy's services, except FTP.
service:
  type: LoadBalancer
  annotations: {}
  # A fixed address that you have reserved. Some providers take it from an annotation instead.
  loadBalancerIP: ""
  # The networks that may connect, such as 198.51.100.0/24. If empty, all may.
  loadBalancerSourceRanges: []
  # `Local` keeps the clients' addresses, which bans and address restrictions need.
  externalTrafficPolicy: Local
  ports:
    - { name: sftp, port: 22, targetPort: 2022 }

# A data connection must reach the node that has its control connection, so each node gets a Service of its own.
ftp:
  enabled: false
  type: LoadBalancer
  annotations: {}
  # A fixed IPv4 address for each node's Service, in order.
  loadBalancerIPs: []
  # Further annotations for each node's Service, in order, for a provider that takes the address from one.
  nodeAnnotations: []
  # The default is `service.loadBalancerSourceRanges`.
  loadBalancerSourceRanges: []
  port: 21
  # Each is a port of every Service, and many load balancers allow only 50.
  passivePorts: { first: 50000, count: 40 }
  # The public IPv4 address or host name of each node's Service, in order. Clients that use PASV instead of EPSV need them.
  # The default is `loadBalancerIPs`.
  passiveAddresses: []
  # Further fields of the Argosy service `ftp`, such as `tls: {certificates: [NAME]}`.
  spec:
    type: ftps

# Seconds for which a stopping node waits for transfers to finish.
drainSeconds: 300

# Whether two nodes may share a Kubernetes node. Losing that then loses the quorum.
allowSharedHosts: false

# Lets only the nodes reach the peer port and the admin port. `kubectl exec` and `kubectl port-forward` need no exception.
networkPolicy:
  enabled: true
  # Who else may reach the admin port, which has the API, the console and the metrics. The format is that of `from` in a NetworkPolicy.
  adminFrom: []

serviceMonitor:
  enabled: false
  labels: {}
  # A Secret with the API token of a viewer in `token`, and the cluster's CA in `ca.crt`. Neither exists before the
  # installation, whose notes have the commands. If empty, it is NAME-monitoring.
  tokenSecret: ""
  # Replaces the verification of the nodes by that CA.
  tlsConfig: {}

# The alert rules, for the Prometheus Operator. They cover every Argosy that the same Prometheus scrapes.
prometheusRule:
  enabled: false
  labels: {}

# The dashboard, in a ConfigMap that Grafana's sidecar finds by its label.
dashboard:
  enabled: false
  labels: { grafana_dashboard: "1" }

resources:
  requests: { cpu: 500m, memory: 2Gi }

clusterDomain: cluster.local
env: []
volumes: []
volumeMounts: []
# Azure's workload identity needs `azure.workload.identity/use: "true"`.
podLabels: {}
podAnnotations: {}
nodeSelector: {}
tolerations: []
priorityClassName: ""
# An existing ServiceAccount, for access to a bucket with the workload's identity.
serviceAccountName: ""
