{{- range $c := (include "outboxd.connectors" . | fromJson).items }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ .fullname | quote }}
  namespace: {{ $.Release.Namespace | quote }}
  labels:
    {{- include "outboxd.labels" (list $ .selectorLabels) | nindent 4 }}
  {{- with .deploymentAnnotations }}
  annotations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
spec:
  replicas: {{ int .replicas }}
  minReadySeconds: {{ int .minReadySeconds }}
  {{- with .strategy }}
  strategy:
    {{- toYaml (ternary (omit . "rollingUpdate") . (eq (toString .type) "Recreate")) | nindent 4 }}
  {{- end }}
  selector:
    matchLabels:
      {{- toYaml .selectorLabels | nindent 6 }}
  template:
    metadata:
      {{- /* Without the chart's version, so that a new chart restarts only the pods that it changes. */}}
      labels:
        {{- omit (include "outboxd.labels" (list $ .selectorLabels .podLabels) | fromYaml) "helm.sh/chart" | toYaml | nindent 8 }}
      annotations:
        {{- merge (dict) (.podAnnotations | default dict) (dict "kubectl.kubernetes.io/default-container" "outboxd") | toYaml | nindent 8 }}
    spec:
      {{- /* A Service named outboxd would otherwise inject OUTBOXD_ variables. */}}
      enableServiceLinks: false
      serviceAccountName: {{ .serviceAccountName | default (include "outboxd.serviceAccountName" $) | quote }}
      automountServiceAccountToken: {{ .automountServiceAccountToken }}
      terminationGracePeriodSeconds: {{ int .terminationGracePeriodSeconds }}
      {{- with $.Values.imagePullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .podSecurityContext }}
      securityContext:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- range $key := list "nodeSelector" "tolerations" "affinity" "priorityClassName" "initContainers" }}
      {{- with get $c $key }}
      {{- dict $key . | toYaml | nindent 6 }}
      {{- end }}
      {{- end }}
      {{- with .topologySpreadConstraints }}
      topologySpreadConstraints:
        {{- range . }}
        {{- list (set . "labelSelector" (.labelSelector | default (dict "matchLabels" $c.selectorLabels))) | toYaml | nindent 8 }}
        {{- end }}
      {{- end }}
      containers:
        - name: outboxd
          {{- with $.Values.image }}
          image: "{{ .repository }}{{ with .tag }}:{{ . }}{{ end }}{{ with .digest }}@{{ . }}{{ end }}"
          imagePullPolicy: {{ .pullPolicy }}
          {{- end }}
          args: [run]
          terminationMessagePolicy: FallbackToLogsOnError # `kubectl describe` then shows why outboxd has exited
          env:
            - name: OUTBOXD_NAME
              value: {{ .name | quote }}
            - name: OUTBOXD_HTTP_ADDR
              value: ":{{ int .httpPort }}"
            {{- range $name, $value := .env }}
            - name: {{ $name | quote }}
              {{- if kindIs "map" $value }}
              {{- toYaml $value | nindent 14 }}
              {{- else if kindIs "string" $value }}
              {{- /* Kubernetes expands $(NAME) and turns $$ into $. */}}
              value: {{ replace "$" "$$" $value | quote }}
              {{- else }}
              {{- /* Without toJson, 1000000 becomes 1e+06. */}}
              value: {{ toJson $value | quote }}
              {{- end }}
            {{- end }}
            {{- range $name, $_ := .files }}
            - name: {{ $name | quote }}
              value: /run/secrets/outboxd/{{ $name }}
            {{- end }}
          ports:
            - name: http
              containerPort: {{ int .httpPort }}
          {{- range $key := list "startupProbe" "livenessProbe" "readinessProbe" "securityContext" "resources" }}
          {{- with get $c $key }}
          {{- dict $key . | toYaml | nindent 10 }}
          {{- end }}
          {{- end }}
          volumeMounts:
            {{- /* For recoveries and verify, which can need gigabytes. So it is on disk, and has no sizeLimit. */}}
            - name: tmp
              mountPath: /tmp
            {{- if .files }}
            {{- /* No subPath, which would prevent updates. */}}
            - name: files
              mountPath: /run/secrets/outboxd
              readOnly: true
            {{- end }}
            {{- with .extraVolumeMounts }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
        {{- with .extraContainers }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
      volumes:
        - name: tmp
          emptyDir: {}
        {{- with .files }}
        - name: files
          projected:
            defaultMode: 288 # 0440
            sources:
              {{- range $name, $file := . }}
              - {{ ternary "secret" "configMap" (hasKey $file "secret") }}:
                  name: {{ $file.secret | default $file.configMap | quote }}
                  items:
                    - key: {{ $file.key | quote }}
                      path: {{ $name | quote }}
              {{- end }}
        {{- end }}
        {{- with .extraVolumes }}
        {{- toYaml . | nindent 8 }}
        {{- end }}
{{- end }}
