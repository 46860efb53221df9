# See docs/operate/kubernetes.md in the outboxd repository.

image:
  # Required. There is no published image: build it with "make image" and push it to your registry.
  repository: ""
  # A tag or a digest is required.
  tag: ""
  digest: ""
  pullPolicy: IfNotPresent
imagePullSecrets: []

nameOverride: ""
fullnameOverride: ""
# Labels for every resource and pod.
commonLabels: {}

# One Deployment per entry. An entry has a name and any key of "defaults".
# The name is OUTBOXD_NAME. It identifies the checkpoint and the replication slot, so do not change it.
connectors: []
#  - name: orders
#    env:
#      OUTBOXD_TABLES: public.outbox
#    files:
#      OUTBOXD_SOURCE_URL_FILE: {secret: orders-db, key: url}

# Settings for every connector. A connector's maps are merged with these, one level deep; its other values replace these.
defaults:
  # One instance is active and the others are standbys. 0 stops the connector.
  replicas: 2

  # Environment variables; see docs/reference/configuration.md. A value is used literally, or is {valueFrom: ...}.
  # "" removes a default. Passwords and tokens are refused here.
  env:
    # After an unrecoverable error, keep running, report not ready and retry.
    OUTBOXD_ON_STOP: hold
  #  OUTBOXD_KAFKA_BROKERS: kafka-bootstrap.kafka.svc:9092
  #  OUTBOXD_START: snapshot:YYYY-MM-DD # the last day for a first start; later, a lost checkpoint cannot look like one

  # Keys of existing Secrets and ConfigMaps. Each is mounted at /run/secrets/outboxd/VARIABLE, and the variable is set
  # to that path. outboxd rereads the files, so rotation needs no restart. "" removes a default.
  files: {}
  #  OUTBOXD_KAFKA_SASL_PASSWORD_FILE: {secret: kafka-user, key: password}
  #  OUTBOXD_KAFKA_TLS_CA_FILE: {configMap: kafka-ca, key: ca.crt}
  #  OUTBOXD_HTTP_TOKEN_FILE: {secret: outboxd-admin, key: token} # enables pause, resume, skip and parked

  # Probes, metrics and the status page.
  httpPort: 8080

  # outboxd derives Go's memory limit from the container's.
  # The storage is for an ordinary recovery. One that compares everything, verify and recover need up to 300 bytes for
  # each row, or 9 GB for 30 million, so set no lower limit on it.
  resources:
    requests: {cpu: 100m, memory: 96Mi, ephemeral-storage: 100Mi}
    limits: {memory: 256Mi}

  # Standbys report ready, so a new pod is waiting for the lease before an old one stops.
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  minReadySeconds: 5
  # Allow 10 s more than OUTBOXD_DRAIN_TIMEOUT.
  terminationGracePeriodSeconds: 40

  podDisruptionBudget:
    enabled: true
    maxUnavailable: 1

  # None is needed, because /livez succeeds at once.
  startupProbe: {}
  # /livez succeeds while outboxd is held or waits for a server.
  livenessProbe:
    httpGet: {path: /livez, port: http}
    periodSeconds: 10
    timeoutSeconds: 6 # the engine has 5 s to respond
    failureThreshold: 3
  # Unlike plain /readyz, this ignores unpublished rows and waiting tenants. They raise an alert, and a new pod would
  # report them too, so the rollout would never finish.
  readinessProbe:
    httpGet: {path: "/readyz?for=rollout", port: http}
    periodSeconds: 5
    timeoutSeconds: 6

  # These satisfy the restricted Pod Security Standard.
  podSecurityContext:
    runAsNonRoot: true
    runAsUser: 65532
    runAsGroup: 65532
    fsGroup: 65532 # makes the mounted files readable
    seccompProfile: {type: RuntimeDefault}
  securityContext:
    allowPrivilegeEscalation: false
    readOnlyRootFilesystem: true
    capabilities: {drop: [ALL]}

  # A constraint without a labelSelector applies to the connector's own pods.
  topologySpreadConstraints:
    - maxSkew: 1
      topologyKey: kubernetes.io/hostname
      whenUnsatisfiable: ScheduleAnyway
      matchLabelKeys: [pod-template-hash] # do not count the pods that a rollout is replacing
  nodeSelector: {}
  tolerations: []
  affinity: {}
  priorityClassName: ""

  # An existing ServiceAccount to use instead of the release's, for example one with the connector's own IAM role.
  serviceAccountName: ""
  # outboxd does not use the Kubernetes API. IRSA and EKS Pod Identity mount their own tokens.
  automountServiceAccountToken: false

  deploymentAnnotations: {}
  podAnnotations: {}
  podLabels: {}

  # Put a database proxy in initContainers with "restartPolicy: Always", so that it stops after outboxd.
  initContainers: []
  extraContainers: []
  extraVolumes: []
  extraVolumeMounts: []

serviceAccount:
  create: true
  name: ""
  annotations: {}
  #  eks.amazonaws.com/role-arn: arn:aws:iam::111122223333:role/outboxd

# Requires the Prometheus operator.
podMonitor:
  enabled: false
  # The labels that your Prometheus selects monitors by.
  labels: {}
  interval: 15s
  relabelings: []
  metricRelabelings: []

# Requires the Prometheus operator. The alerts are described in docs/operate/monitoring.md.
prometheusRule:
  enabled: false
  # The labels that your Prometheus selects rules by.
  labels: {}
  # Label matchers for this release's series. The default matches the job of its PodMonitor.
  selector: ""
  # Labels for every alert, in addition to namespace and release.
  alertLabels: {}
  alerts: {}
  #  OutboxdLag: {threshold: 300, for: 10m, severity: critical}
  #  OutboxdParked: {enabled: false}

networkPolicy:
  enabled: false
  # Peers that can reach the HTTP port. An empty list allows none.
  ingressFrom:
    - namespaceSelector:
        matchLabels: {kubernetes.io/metadata.name: monitoring}
  # Peers that egressPorts apply to. An empty list allows all. DNS is always allowed.
  egressTo: []
  egressPorts:
    - 443 # AWS STS, OAuth, hosted schema registries
    - 3306 # MySQL, MariaDB
    - 3307 # Cloud SQL Auth Proxy
    - 5432 # Postgres
    - 8081 # Schema Registry
    - 9092 # Kafka
    - 9093 # Kafka with TLS, Event Hubs
    - 9094 # MSK: TLS, SCRAM, IAM
    - 9096
    - 9098
    - 9194 # the same with public access
    - 9196
    - 9198
  # Allow the EKS Pod Identity agent on the node.
  eksPodIdentity: true
  # More egress rules.
  extraEgress: []
