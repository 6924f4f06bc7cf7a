# See docs/kubernetes.md. values.schema.json rejects unknown names.

image:
  # Build the image with `make image`, and push it to your registry.
  repository: objstore
  # Default: the chart's appVersion.
  tag: ""
  # sha256:..., used instead of the tag.
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

# The name of the StatefulSet and the S3 Service. It is part of the volume claims' names, so it cannot change later.
fullnameOverride: ""
clusterDomain: cluster.local

# The chart creates no Secrets, so every rendering gives the same result.
rootKeys:
  # Without a Secret, the server generates root keys and stores them on its volumes.
  existingSecret: ""
  accessKeyField: access-key
  secretKeyField: secret-key
clusterSecret:
  # Required for a cluster. It holds the output of `objstore-node cluster secret`.
  existingSecret: ""
  field: cluster.key
tls:
  # A Secret of type kubernetes.io/tls. With it, the pods serve S3 and the console over HTTPS.
  existingSecret: ""

# Settings of docs/settings.md for all pods, such as `region: eu-west-1` or `buckets: [photos]`.
# The server checks the names, because they depend on its version: a pod with an unknown one exits and logs the closest match.
settings:
  log_format: json
  drain_delay_s: 5
# Buckets, users and policies, as in docs/setup-file.md. The storage pods apply them before they become ready.
setup:
  # The text of a setup file (--set-file setup.file=setup.toml). A change restarts the storage pods.
  file: ""
  # Each field of this Secret becomes a variable, for `secret_key = {env = "NAME"}`.
  existingSecret: ""
# More environment variables for all pods, in the form of a container's `env`.
extraEnv: []
# More volumes for all pods, for settings that name a file.
extraVolumes: []
extraVolumeMounts: []
# The time between SIGTERM and SIGKILL. Keep it above drain_delay_s + drain_deadline_s.
shutdownSeconds: 45

persistence:
  # false stores the data in the pod, which loses it when it is recreated. For tests with one node only.
  enabled: true
  # Volumes per node.
  drives: 1
  size: 100Gi
  # Default: the cluster's default class.
  storageClass: ""
  # ReadWriteOncePod is safer if your CSI driver supports it.
  accessMode: ReadWriteOnce

# Fast volumes that hold the catalog and no shards. See docs/catalog-drives.md.
catalog:
  # Volumes per node.
  drives: 0
  size: 20Gi
  # Default: the cluster's default class.
  storageClass: ""

storage:
  # 1, or at least 3 for a cluster.
  nodes: 1
  # To reduce `nodes`, run `objstore-node cluster drain` for the last pods, and then list their names here.
  drained: []
  # An upgrade changes only the pods with this number or a higher one. Above 0, it also holds back the gateways.
  partition: 0
  # Before a cluster pod stops, it waits up to this long until any one node can be lost.
  # With 0, an upgrade can stop the next pod before the previous one has caught up.
  stopWaitSeconds: 120
  # false allows several pods on one Kubernetes node, where they fail together.
  onePerHost: true
  # The limits decide the number of server processes: one for each CPU, and at most one for each 512Mi of memory.
  # Request all of the memory: the server sizes its buffers by the limit, and a pod above its request is evicted first.
  resources:
    requests: {cpu: 500m, memory: 2Gi}
    limits: {memory: 2Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}

# Gateways serve the clients of a cluster and store nothing.
gateways:
  enabled: false
  minReplicas: 2
  maxReplicas: 8
  targetCPUUtilizationPercentage: 70
  # The limits decide the number of processes, as for the storage pods.
  resources:
    requests: {cpu: 500m, memory: 512Mi}
    limits: {memory: 1Gi}
  nodeSelector: {}
  tolerations: []
  priorityClassName: ""
  podAnnotations: {}

# A CronJob that runs `objstore-node backup`.
backup:
  enabled: false
  # The volume claim for the backups. Create it yourself, preferably on other storage than the store's.
  existingClaim: ""
  schedule: "0 2 * * *"
  # The longest time between two runs of the schedule. It sets backup_interval_s, with which a missed backup is reported.
  interval: 1d
  keep: 14
  # Save one copy of everything. With false, the backup of one node has the shards and the catalog of every drive. A cluster's
  # backup always has one copy.
  oneCopy: true
  # Buckets to leave out, such as [cache]. This implies oneCopy, and needs an image of 0.6.0 or later.
  excludeBuckets: []
  # A run is stopped after this time, so that one that hangs does not block the next.
  deadlineSeconds: 72000
  # More options, such as [--verify-percent, "10"].
  extraArgs: []
  resources:
    requests: {cpu: 250m, memory: 512Mi}

# Any user and group work. On OpenShift, set runAsUser, runAsGroup and fsGroup to null.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 10001
  runAsGroup: 10001
  fsGroup: 10001
  # Otherwise the kubelet changes the group of every file at every start.
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile: {type: RuntimeDefault}

# The S3 Service. The console has a Service of its own, always of type ClusterIP.
service:
  type: ClusterIP
  port: 9000
  annotations: {}

ingress:
  enabled: false
  className: ""
  annotations: {}
  # S3 is served at this name, and buckets at its subdomains.
  host: ""
  # Without a name, the console is not exposed.
  consoleHost: ""
  # A certificate for host, *.host and consoleHost.
  tlsSecret: ""

monitoring:
  # Labels for the two Prometheus Operator objects, such as `release: kube-prometheus-stack`.
  labels: {}
  serviceMonitor:
    enabled: false
    interval: 15s
    # How Prometheus verifies the certificate in tls.existingSecret.
    tlsConfig: {}
  prometheusRule:
    enabled: false
  # A ConfigMap for Grafana's dashboard sidecar.
  dashboard:
    enabled: false
