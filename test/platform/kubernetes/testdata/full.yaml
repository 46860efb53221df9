# Uses every feature of the chart, with values that templates often get wrong.
image:
  repository: registry.example/outboxd
  tag: "1.0"
  digest: sha256:0000000000000000000000000000000000000000000000000000000000000000
imagePullSecrets: [{name: registry}]
commonLabels: {team: payments}
serviceAccount:
  annotations: {eks.amazonaws.com/role-arn: "arn:aws:iam::111122223333:role/outboxd"}
podMonitor:
  enabled: true
  labels: {release: prometheus}
  relabelings: [{sourceLabels: [__meta_kubernetes_pod_node_name], targetLabel: node}]
  metricRelabelings: [{sourceLabels: [__name__], regex: go_.*, action: drop}]
prometheusRule:
  enabled: true
  labels: {release: prometheus}
  alerts:
    OutboxdLag: {threshold: 300, for: 10m, severity: critical}
networkPolicy:
  enabled: true
  extraEgress:
    - ports: [{port: 14001, endPort: 14100}]

defaults:
  env:
    OUTBOXD_KAFKA_BROKERS: 127.0.0.1:9093
    OUTBOXD_KAFKA_TLS: on
    OUTBOXD_KAFKA_SASL_MECHANISM: SCRAM-SHA-512
    OUTBOXD_KAFKA_SASL_USERNAME: {valueFrom: {secretKeyRef: {name: kafka, key: user}}}
    OUTBOXD_BUFFER_EVENTS: 1000000
    OUTBOXD_AUTO_SETUP: true
  files:
    OUTBOXD_SOURCE_URL_FILE: {secret: orders-db, key: url}
    OUTBOXD_KAFKA_SASL_PASSWORD_FILE: {secret: kafka, key: password}
    OUTBOXD_KAFKA_TLS_CA_FILE: {configMap: kafka-ca, key: ca.crt}
  podLabels: {app.kubernetes.io/component: ignored, tier: relay}
  podAnnotations: {example.com/owner: payments}
  deploymentAnnotations: {example.com/owner: payments}
  nodeSelector: {kubernetes.io/os: linux}
  tolerations: [{key: dedicated, operator: Exists, effect: NoExecute, tolerationSeconds: 1000000}]
  affinity:
    nodeAffinity:
      preferredDuringSchedulingIgnoredDuringExecution:
        - {weight: 1, preference: {matchExpressions: [{key: spot, operator: DoesNotExist}]}}
  priorityClassName: system-cluster-critical
  podSecurityContext: {runAsUser: 1000650000}
  initContainers:
    - name: proxy
      image: registry.example/proxy:v1
      restartPolicy: Always
      securityContext: &restricted {allowPrivilegeEscalation: false, capabilities: {drop: [ALL]}}
  extraContainers:
    - {name: agent, image: "registry.example/agent:v1", securityContext: *restricted}
  extraVolumes: [{name: sockets, emptyDir: {}}]
  extraVolumeMounts: [{name: sockets, mountPath: /sockets}]

connectors:
  - name: orders
    env:
      OUTBOXD_AUTO_SETUP: false
      OUTBOXD_START: snapshot
      OUTBOXD_SNAPSHOT_WHERE: |
        note <> $$$(OUTBOXD_NAME)$$ AND "kind" = '{{ a }}\'
  - name: "2024"
    replicas: 3
    httpPort: 9000
    serviceAccountName: billing
    initContainers: []
    podDisruptionBudget: {maxUnavailable: 50%}
    resources: {limits: {memory: 1Gi}}
    env:
      OUTBOXD_SOURCE_URL: mysql://relay@127.0.0.1:3306/billing
    files:
      OUTBOXD_SOURCE_URL_FILE: ""
