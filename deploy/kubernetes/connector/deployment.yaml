apiVersion: apps/v1
kind: Deployment
metadata:
  name: outboxd
spec:
  replicas: 2 # one active and one standby; standbys report ready, so rollouts finish
  strategy:
    type: RollingUpdate
    rollingUpdate: {maxUnavailable: 0, maxSurge: 1}
  template:
    metadata: {}
    spec:
      # A Service named outboxd would otherwise inject OUTBOXD_ variables.
      enableServiceLinks: false
      automountServiceAccountToken: false
      terminationGracePeriodSeconds: 40 # must exceed OUTBOXD_DRAIN_TIMEOUT
      securityContext:
        runAsNonRoot: true
        runAsUser: 65532
        runAsGroup: 65532
        fsGroup: 65532
        seccompProfile: {type: RuntimeDefault}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {app.kubernetes.io/name: outboxd}
          matchLabelKeys: [pod-template-hash] # do not count the pods that a rollout is replacing
      containers:
        - name: outboxd
          image: outboxd
          args: [run]
          terminationMessagePolicy: FallbackToLogsOnError # `kubectl describe` then shows why outboxd has exited
          envFrom:
            - configMapRef: {name: outboxd}
          env:
            - {name: OUTBOXD_HTTP_ADDR, value: ":8080"}
            - {name: OUTBOXD_SOURCE_URL_FILE, value: /run/secrets/outboxd/source-url}
            - {name: OUTBOXD_HTTP_TOKEN_FILE, value: /run/secrets/outboxd/http-token} # for pause, resume, skip and parked
            - {name: GOMEMLIMIT, value: 200MiB} # 80% of the memory limit
          ports:
            - {name: http, containerPort: 8080}
          # /livez succeeds while outboxd waits for the database or Kafka.
          livenessProbe:
            httpGet: {path: /livez, port: http}
            periodSeconds: 10
            timeoutSeconds: 6 # the engine has 5 s to respond
            failureThreshold: 3
          # The image sets OUTBOXD_ON_STOP=hold: after a lost position or a rejected event the pod keeps
          # running but is not ready. Diagnose it with: kubectl exec POD -- /outboxd status
          readinessProbe:
            httpGet: {path: "/readyz?for=rollout", port: http} # conditions of the data alert, but block no rollout
            periodSeconds: 5
            timeoutSeconds: 6
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: {drop: [ALL]}
          resources:
            requests: {cpu: 100m, memory: 96Mi, ephemeral-storage: 100Mi}
            limits: {memory: 256Mi}
          volumeMounts:
            - {name: secrets, mountPath: /run/secrets/outboxd, readOnly: true}
            - {name: tmp, mountPath: /tmp} # for recoveries and verify
      volumes:
        - name: secrets
          secret:
            # Each connector overrides this name. The secret needs the keys source-url and http-token (at least
            # 16 random characters). Changes take effect without a restart.
            secretName: outboxd
            defaultMode: 0440
        # On disk and without a sizeLimit, because comparing a whole table needs up to 300 bytes for each row.
        - name: tmp
          emptyDir: {}
