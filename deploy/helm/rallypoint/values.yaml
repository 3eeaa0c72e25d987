# docs/operations/helm.md explains how to use these values.
# Sizes are written like 16Gi, 16GiB or 500 MB, and times like 30s, 10m or 1d12h.

# The number of members: 1, 3 or 5. Going down to 1 takes two upgrades; see extraPods.
replicas: 3
# Pods that run beyond the members. With replicas=1 and extraPods=2, three members agree on becoming one. Then set it to 0.
extraPods: 0

image:
  # The image is in no public registry. Push it to your own, and name it here.
  repository: localhost/rallypoint
  tag: ""     # by default the chart's appVersion
  digest: ""  # sha256:...; it takes precedence over the tag
  pullPolicy: IfNotPresent
  pullSecrets: []  # names of Secrets

# One volume for each member. Kubernetes does not let an upgrade change these.
storage:
  size: 16Gi  # room for the default quota of 2 GiB, the log and three dumps
  className: ""  # by default the cluster's default class
  claimPrefix: data  # the claims are named PREFIX-POD

# A member divides limits.memory among its caches and clients. Without that limit, it plans with the node's memory.
resources:
  requests: {cpu: 200m, memory: 512Mi}

# A new cluster needs either TLS together with users or client certificates, or this. With it, everybody who reaches the
# members may read and change all data. A cluster that exists already needs neither.
allowOpenCluster: false

# TLS for clients and between members. Choose it at the install: an upgrade that turns it on or off is refused.
tls:
  # A Secret with tls.crt, tls.key and ca.crt. All members use this one certificate.
  existingSecret: ""
  # Or cert-manager makes the certificate. The issuer must provide ca.crt, as a CA issuer does.
  certManager:
    issuerRef: {}  # such as {name: rallypoint-ca, kind: Issuer}
    extraDnsNames: []
  # Only certificates with this common name may connect as members.
  memberCommonName: rallypoint-member
  # Each client needs a certificate of the CA, and its common name is the user.
  requireClientCertificates: false

# Users. The members follow changes of the Secret without a restart.
auth:
  existingSecret: ""  # turns authentication on
  rootPasswordKey: root-password
  metricsPasswordKey: ""  # if set, the key with the password of the user "metrics", with which Prometheus also gets the series of jobs

# What a pod must know to join a cluster that has users but no TLS. Only TLS keeps others from acting as a member.
# An open cluster uses the release's name in its place, which only keeps releases apart.
joinSecret:
  existingSecret: ""
  key: join-secret

backup:
  enabled: false
  interval: 1h
  keep: 24
  # A claim that all members share, so ReadWriteMany, such as a bucket. Without it each member gets a second volume,
  # backups-POD; that can be chosen only at the install.
  existingClaim: ""
  size: 64Gi
  className: ""

# A new cluster starts from a backup. It has no effect while any member has data.
restore:
  existingClaim: ""  # turns it on
  file: ""  # a path in that volume; by default the newest scheduled backup

# The history that is kept: a time such as 10m or 7d, a number of hours, or 0 for all.
autoCompactionRetention: 1h

# The origins of further web pages that may call the members, such as the console behind an ingress: https://rallypoint.example.
webOrigins: []

# Further server options without their dashes, such as {quota-backend-bytes: 8GiB}. They override those of the chart.
options: {}

service:
  name: ""      # for clients; by default the name of the StatefulSet
  peerName: ""  # the headless one; by default that name with -peers. It cannot change later.
  type: ClusterIP
  annotations: {}

networkPolicy:
  enabled: true  # Only members reach the peer port. It needs a network plug-in that enforces policies.
  clientsFrom: []  # NetworkPolicy peers that may use the client and metrics ports; by default everybody

# These need the Prometheus operator, and Grafana's sidecar for dashboards. Give them the labels by which yours selects.
serviceMonitor:
  enabled: false
  interval: 30s
  labels: {}
prometheusRule:
  enabled: false  # The rules cover all clusters that a Prometheus sees, so one release is enough.
  labels: {}
dashboard:
  enabled: false
  labels: {grafana_dashboard: "1"}

# The time for which a stopping pod still serves, while Kubernetes takes it out of the Service.
preStopSeconds: 5

serviceAccountName: ""  # an existing one, for a bucket whose driver uses the identity of the pod
priorityClassName: ""  # Choose a class above that of the training jobs, so that they cannot evict the members.
nodeSelector: {}
tolerations: []
affinity: {}  # by default the members prefer different nodes
topologySpreadConstraints: []  # by default they prefer different zones
podLabels: {}
podAnnotations: {}
# Leaves out runAsUser, runAsGroup and fsGroup, because OpenShift assigns them.
openshift: false
# Any ids work.
podSecurityContext:
  runAsUser: 65532
  runAsGroup: 65532
  fsGroup: 65532
  fsGroupChangePolicy: OnRootMismatch
  runAsNonRoot: true
  seccompProfile: {type: RuntimeDefault}

listenAddress: 0.0.0.0  # "[::]" where pods have IPv6 addresses
clusterDomain: cluster.local
fullnameOverride: ""  # the name of the StatefulSet; by default RELEASE-rallypoint
