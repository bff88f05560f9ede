# docs/deployment/kubernetes.md shows how to use these values.
# The templates repeat the defaults of values that chart 0.1.0 lacks, because `--reuse-values` does not read this file.

# single:    one pod with a broker, a NameServer and a Proxy.
# colocated: three or more pods with automatic failover, each with a NameServer and a Proxy. The first three also run a
#            Controller and a replica of broker-a, broker-b and broker-c.
# The topology of an installed release cannot be changed.
topology: single

# The number of pods, with colocated. Added pods hold only the extraBrokers that name them.
pods: 3
# Further brokers, from broker-d to broker-z, each with its three pods, as in broker-d: [3, 4, 0]. Pods count from 0, and
# the first in the list is preferred for the master. Later upgrades can change the order, but not the pods.
extraBrokers: {}

# Replaces RELEASE-mqcontainer in the names of all resources. Set it only when you install: under another name, the
# release starts with new, empty volumes.
fullnameOverride: ""

# Servers with different ids refuse each other. auto is NAME.NAMESPACE, unless `config` names other NameServers,
# Controllers or masters. "" sets no id. To replace an id, first upgrade with "".
clusterId: auto

# Labels for all resources and pods.
commonLabels: {}

# Listen on IPv6 as well as IPv4. Set it if the pods' only or first address is an IPv6 address.
ipv6: false

# No image is published. Build deploy/docker/Dockerfile and push it to a registry that the cluster can reach.
image:
  repository: mqcontainer
  tag: ""  # defaults to the chart's appVersion
  pullPolicy: IfNotPresent
  pullSecrets: []  # names of Secrets

# Keys for container.toml, by table. They override the chart's own keys in that table.
config:
  container: {}
  http: {}
  namesrv: {}
  controller: {}
  proxy: {}
  security: {}
  tls: {}
  # For a bucket, set url: s3://bucket/prefix. See docs/deployment/archive-bucket.md.
  archive: {}
  # Keys for every broker, such as fileReservedTime: 168h.
  defaults: {}

# Topics, groups, request modes, users and policies, which each install and upgrade creates or updates.
definitions:
  # A document for `mqcontainer definitions apply`: its text, as --set-file gives it, or its tables as YAML.
  # In place of `password`, a user can have `password_secret: SECRET/KEY`.
  document:
  # Also make the changes that can hide or reorder messages, open access, or replace a password.
  allowRisky: false

# Removes brokers from the colocated topology. The upgrade drains them first, and fails if messages remain.
brokerRemoval:
  # At least one broker must remain. Keep the names listed in later upgrades.
  names: []
  # The kinds of messages that may remain, as for `mqcontainer broker drain --ignore`.
  ignore: []
  # How long the upgrade waits for each broker. A broker must stay empty for one minute.
  timeout: 2m

# Set trustedNetworks or secretName. With neither, no client could connect, so the install fails.
security:
  # Networks that may read, write and administer without credentials, such as [10.244.0.0/16]. Include the pods' network,
  # in which the chart's Jobs run. With secretName, it has no effect.
  trustedNetworks: []
  # A Secret with the files that `mqcontainer secure` creates. Setting it turns on access control for all ports.
  secretName: ""
  # With secretName, also require TLS on all ports.
  tls: true
  # A Secret with tls.crt, tls.key and ca.crt, such as one of cert-manager. It replaces the certificate in secretName.
  tlsSecretName: ""
  # A Secret whose key `ca.crt` has the issuer of the servers' certificate, if the certificate's own Secret lacks it.
  caSecretName: ""
  # A second Secret whose container.secret the pods also accept, while you rotate that file.
  alternateSecretName: ""
  # Lets the brokers or Proxies start without access control on a store that was secured. Unset it again afterwards.
  allowTurningOff: false

# Files for the bucket that config.archive names.
archive:
  # A Secret whose key `credentials` has the lines AWS_ACCESS_KEY_ID=... and AWS_SECRET_ACCESS_KEY=...
  secretName: ""
  # A Secret whose key `ca.crt` has the issuer of the endpoint's certificate, if that is a private CA.
  caSecretName: ""

persistence:
  # With false, a pod loses its data when it is deleted.
  enabled: true
  # All brokers of a pod share its volume. Each needs at least 20Gi. To enlarge it later, see the manual.
  size: 60Gi
  storageClassName: ""  # defaults to the cluster's default class

# Starts the pods without their servers, so that you can restore the stores. See docs/deployment/kubernetes-recovery.md.
recovery: false

# The Service of the Proxies, which is the way in for clients outside the cluster.
proxyService:
  type: ClusterIP
  annotations: {}

# Needs the Prometheus Operator.
serviceMonitor:
  enabled: false
  interval: 15s
  labels: {}
  # A name in the servers' certificate. Defaults to localhost or, with security.tlsSecretName, to the full name of the
  # Proxies' Service.
  serverName: ""

# Restricts the connections to the servers. Both lists take the entries of a NetworkPolicy's `from`, and default to all
# pods of the release's namespace.
networkPolicy:
  enabled: false
  clients: []  # may reach the NameServers, brokers and Proxies
  monitoring: []  # may reach the metrics and the status page

# required keeps the pods on different nodes. preferred lets them share a node, for example in a test cluster.
antiAffinity: required
# Further rules for the servers' pods. The Jobs follow only nodeAffinity.
affinity: {}

# Volumes for the servers and the Jobs, for example with files that `config` names.
extraVolumes: []
extraVolumeMounts: []

# How long the cluster's DNS servers cache an answer. With colocated, a new pod waits this long before it starts.
dnsCacheSeconds: 30

# How long a pod may take to start before it is restarted.
startupTimeoutSeconds: 1800

resources:
  requests:
    cpu: 500m
    memory: 1Gi

rollout:
  # A change replaces only the pods from this number on. On Kubernetes 1.37 and later, use it to try a change on the last
  # pod first, and then set it back to 0; see docs/deployment/kubernetes-upgrades.md.
  partition: 0

# The pods of the Jobs that check a change and apply the definitions. Use the labels and annotations, for example, to
# exclude them from a service mesh.
hooks:
  # How long a change that replaces the pods waits for a pod that is not ready. Helm's --timeout must also cover
  # the 30 or 75 seconds for which the pods must then stay ready.
  rolloutTimeoutSeconds: 240
  resources: {}  # defaults to the servers' limits, and requests of at most 100m and 128Mi
  podAnnotations: {}
  podLabels: {}

clusterDomain: cluster.local
env: []
nodeSelector: {}
tolerations: []
topologySpreadConstraints: []
priorityClassName: ""
serviceAccountName: ""  # an existing account, for example one with a cloud role for the bucket
podAnnotations: {}
podLabels: {}

podSecurityContext:
  runAsNonRoot: true
  runAsUser: 3000
  runAsGroup: 3000
  fsGroup: 3000
  # The default would visit every file of the store at each start, and make the users' passwords group-readable.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault

securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
