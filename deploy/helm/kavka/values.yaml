# docs/reference/setup/kubernetes.md is the manual of this chart.

# Required. An image of the default target of docker/Dockerfile, such as REGISTRY/kavka:TAG.
image: ""
imagePullPolicy: IfNotPresent
# The names of Secrets for the registry.
imagePullSecrets: []

# By default the id is derived from the namespace and the release, so that a reinstall opens the old volumes.
clusterId: ""
clusterDomain: cluster.local

# The controllers have the ids from 0 on. They may override the same keys as a broker set.
controllers:
  # 1, 3, 5 or 7.
  replicas: 3
  # If true, they are not brokers too, and broker sets must hold the partitions.
  dedicated: false
  # The first install founds the quorum, and no later start founds another. With false, not even the install does.
  mayFound: true

# Further brokers, usually one set for each rack. A set may override storage, resources, nodeSelector,
# tolerations and affinity. Its name and its firstId cannot change while it holds replicas.
brokerSets: {}
#  a:
#    firstId: 100
#    replicas: 2
#    rack: zone-a
#    nodeSelector: {topology.kubernetes.io/zone: zone-a}

# Each node gets one volume, which outlives the release. Kubernetes allows no change of these keys later.
storage:
  size: 10Gi
  # Empty for the default class.
  className: ""

# Further settings of Kafka, for all nodes. With three brokers or more, topics have three replicas and
# min.insync.replicas is 2. A secret must be a reference to a config provider.
config: {}
#  num.partitions: 6
#  log.retention.hours: 72

# on, dry-run or off: whether the cluster rebuilds a dead broker's replicas, fills new brokers and relieves full
# disks. If it is empty, a new cluster begins with on, and an upgrade changes nothing.
selfHealing: ""

# Adds the internal topics, _schemas and _kavka_mirrors to kavka.protected.topics, so that no request deletes them.
protectInternalTopics: true

# The store for topics with remote.storage.enable=true. Its further settings go into config.
tieredStorage:
  # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX, az://CONTAINER/PREFIX, or a folder in one of extraVolumeMounts.
  url: ""
  # The region of a bucket of S3.
  region: ""
  # The storage account of a container of Azure, unless the Secret has a connection string.
  account: ""
  # The URL of a store that is not the cloud's own, such as https://minio.example.com:9000.
  endpoint: ""
  # A Secret whose keys become variables of the brokers, such as AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY.
  # Leave it empty if serviceAccount has the rights.
  secretName: ""

# The nodes' identity, to which a cloud attaches rights. By default it is the namespace's account `default`.
serviceAccount:
  create: false
  # Without create, this names an existing account. With it, the default is the name of the first StatefulSet.
  name: ""
  # For the account that the chart creates. A change rolls the pods, because clouds read them at a pod's start.
  annotations: {}

# TLS on all listeners. Without SCRAM, every client needs a certificate of the authority in ca.crt.
tls:
  enabled: false
  # A Secret with tls.key, tls.crt and ca.crt, as cert-manager writes it. Renewals need no restart.
  secretName: ""
  # Required without SCRAM. The subject of that certificate, such as CN=kavka, which becomes a super user.
  nodeSubject: ""

# SCRAM-SHA-512 on all listeners. Each password is the key `password` of an existing Secret, unless
# secretKey names another.
scram:
  enabled: false
  # The super user as which the nodes and the chart's jobs log in.
  nodes:
    user: kavka-nodes
    secretName: ""
  # Each install and upgrade sets the passwords of these users, and deletes those that you have removed here.
  users: {}
  #  orders-app:
  #    secretName: orders-app

# With TLS or SCRAM, a client may do only what is allowed here or with `kavka acls`.
acls:
  # Principals that may do everything, such as User:admin.
  superUsers: []
  # Each install and upgrade runs `kavka acls --add` with each of these lists of flags, and removes the
  # ACLs that you have removed here.
  add: []
  #  - [--allow-principal, "User:orders-app", --producer, --consumer, --topic, orders, --group, orders-app]

# Only the nodes reach each other's ports 9093 and 9099.
networkPolicy:
  enabled: true
  # Who reaches their other ports, in the form of a NetworkPolicy's `from`. By default everybody does.
  clients: []
  #  - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: shop}}

# A Service for each broker, for clients outside of Kubernetes.
external:
  enabled: false
  # NodePort or LoadBalancer.
  type: LoadBalancer
  # The name or address under which clients reach a broker. {id} stands for the broker's id.
  host: ""
  # The port of each LoadBalancer.
  port: 9094
  # A broker's NodePort is this number plus its id.
  firstNodePort: 30000
  # For each Service. {id} is replaced in the values.
  annotations: {}
  loadBalancerSourceRanges: []
  # A LoadBalancer also gets a node port, which those ranges do not cover. With ranges, say whether yours needs it.
  # allocateLoadBalancerNodePorts: false
  # A Secret with tls.key and tls.crt, if outside clients are to see another certificate than tls.secretName.
  tlsSecretName: ""
  # Without TLS or SCRAM, everybody who reaches these ports may do everything. This accepts that.
  allowUnauthenticated: false
  # With SCRAM but without TLS, whoever is on the way can read the records and take over a login. This accepts that.
  allowUnencrypted: false

# The schema registry on port 8081 of the brokers and of their Service. It needs both tls and scram, or neither.
# Its further settings go into config.
schemaRegistry:
  enabled: false

# A Deployment of `kavka mirror run` for each entry. An entry may also have env, resources and
# serviceAccountName. With `reverse: true`, it runs `kavka mirror reverse`.
mirrors: []
#  # The mirror's topics belong to this name, so it cannot change.
#  - name: msk
#    # A Secret with the key mirror.properties. All its keys are files in /mnt/mirror.
#    secretName: msk-mirror

# A Deployment of `kavka backup run` for each entry, or with a schedule a CronJob. An entry may also have env,
# resources and serviceAccountName. With `paused: true`, its pod copies nothing, and is there for a restore.
backups: []
#  - name: main
#    # s3://BUCKET/PREFIX, gs://BUCKET/PREFIX or az://CONTAINER/PREFIX. Or claimName names a volume claim.
#    url: s3://backups/prod
#    config: {storage.s3.region: eu-west-1}
#    # A Secret whose keys become variables, as for tieredStorage.
#    secretName: backup-bucket
#    flags: [--keep, 30d]
#    schedule: "0 3 * * *"

# The page of metrics on port 9404. It asks for no login.
metrics:
  enabled: false
  # For the Prometheus operator.
  podMonitor:
    enabled: false
    interval: 30s
    labels: {}

restarts:
  # A pod that is told to stop goes on serving until the others can do without it, for at most this long.
  maxWaitSeconds: 86400
  # If a pod may have restarted within this time, they must be able to for this long in a row, so that caches
  # of DNS learn its new address.
  settleSeconds: 30

upgradeCheck:
  # An upgrade is refused if some node could not stop within waitSeconds. Turn this off for an upgrade that
  # repairs the cluster. The refusal to remove a voter or a broker with replicas stays.
  restart: true
  waitSeconds: 60
  # An upgrade is refused if it names another store while topics need theirs. Turn this off for one upgrade if
  # the new values reach the same objects.
  store: true

resources:
  requests:
    cpu: 100m
    memory: 256Mi

# `preferred` or `required`: no two pods on one host. An affinity with its own podAntiAffinity replaces this.
spreadOverHosts: preferred
affinity: {}
nodeSelector: {}
tolerations: []
# A constraint without a labelSelector applies to the pods of each set.
topologySpreadConstraints: []
priorityClassName: ""

podAnnotations: {}
podLabels: {}
# Further variables in the form of a container's env, such as KAVKA_LOG.
env: []
# Further volumes and mounts in the form of a pod's, for all nodes, backups and jobs of the chart.
extraVolumes: []
#  - {name: store-ca, configMap: {name: store-ca}}
extraVolumeMounts: []
#  - {name: store-ca, mountPath: /mnt/store-ca, readOnly: true}

# Leaves runAsUser, runAsGroup and fsGroup out, because OpenShift's restricted-v2 assigns the ids itself.
openShift: false
# These meet the `restricted` Pod Security Standard.
podSecurityContext:
  runAsNonRoot: true
  runAsUser: 1000
  runAsGroup: 1000
  fsGroup: 1000
  fsGroupChangePolicy: OnRootMismatch
  seccompProfile:
    type: RuntimeDefault
securityContext:
  allowPrivilegeEscalation: false
  readOnlyRootFilesystem: true
  capabilities:
    drop: [ALL]
