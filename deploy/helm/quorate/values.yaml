image:
  # Build deploy/Dockerfile and push it to your registry. There is no default, so that nobody else's image is pulled.
  repository: ""
  # Defaults to the chart's appVersion.
  tag: ""
  pullPolicy: IfNotPresent
  pullSecrets: []

# Full nodes. Decommission a node before lowering this.
replicas: 3

storage:
  size: 20Gi
  # Defaults to the cluster's default storage class.
  className: ""

# The node sizes its memory budget from the memory limit.
resources:
  requests: {cpu: "1", memory: 4Gi}
  limits: {memory: 4Gi}

# Keys of quorate.toml, for all nodes. The chart sets addresses, directories, roles and the join list.
config: {}
#  cache: 1GiB
#  slow-query: 500ms
#  archive: s3://bucket/prefix

# More variables, such as S3 credentials, in the form of a container's `env`.
extraEnv: []
# More volumes, in the form of a pod's `volumes` and a container's `volumeMounts`.
extraVolumes: []
extraVolumeMounts: []

# Patches of the SQL engine without a restart. A new image always restarts the pods, so a patch needs a volume.
patches:
  # A PersistentVolumeClaim that all pods can mount. Turns process isolation on. Query processors run the file quorate-TAG
  # on it, if there is one for the image's tag.
  claim: ""

# The pods' identity, as for IAM roles for service accounts. By default, the namespace's default account.
serviceAccount:
  create: false
  # An existing account, or the name of the created one, which defaults to that of the StatefulSet.
  name: ""
  annotations: {}
  #  eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/quorate-backup

# Restores a whole cluster into a new release. No node runs until you upgrade the release with an empty `archive`.
restore:
  # A directory in `extraVolumeMounts`, or s3://BUCKET/PREFIX.
  archive: ""
  # A time, latest, or the name of a snapshot.
  to: latest
  # The key of an encrypted archive, as a path in `extraVolumeMounts`.
  keyFile: ""

# Makes a new release a standby of the cluster with these node addresses. Needs that cluster's Secret as `security.existingSecret`.
standbyOf: []

# Names for the full nodes that work outside this Kubernetes cluster, as a standby elsewhere and its primary both need.
external:
  # Each full node advertises POD.DOMAIN, which must also resolve inside this Kubernetes cluster.
  domain: ""
  # The type of a Service for each pod, with an annotation for ExternalDNS. Empty for none, if the names lead to the pods already.
  serviceType: LoadBalancer
  annotations: {}
  # Also publish the HTTP port, for `quorate endpoint`. Its status pages need no login.
  http: false

# How long a deleted full node keeps voting while the quorum needs it; 0 does not wait.
quorumWaitSeconds: 3600
# RollingUpdate, or OnDelete to restart the full nodes yourself.
updateStrategy: RollingUpdate

security:
  # A Secret with the keys ca.crt, ca.key and admin-password. Without it the chart generates one, which needs access to the
  # Kubernetes API at each upgrade: set this if you deploy the output of `helm template`.
  existingSecret: ""
  # More names for the nodes' certificates, such as that of a load balancer.
  extraHosts: []

service:
  type: ClusterIP
  annotations: {}

# How strictly full nodes are spread over zones and machines: DoNotSchedule or ScheduleAnyway.
spread:
  zones: DoNotSchedule
  hosts: ScheduleAnyway

# Nodes that hold all rows, serve read-only sessions and never vote.
readers:
  enabled: false
  # Used if autoscaling is off.
  replicas: 1
  # Ephemeral storage; it must hold the whole database.
  storageSize: 20Gi
  resources:
    requests: {cpu: "1", memory: 4Gi}
    limits: {memory: 4Gi}
  autoscaling:
    enabled: true
    minReplicas: 1
    maxReplicas: 15
    targetCPUUtilizationPercentage: 70

# How long a new node may wait for its peers and copy the database before it is restarted.
startupTimeoutSeconds: 21600
clusterDomain: cluster.local
podAnnotations: {}
nodeSelector: {}
tolerations: []
