# Enable this in kustomization.yaml if you run the Prometheus operator.
apiVersion: monitoring.coreos.com/v1
kind: PodMonitor
metadata:
  name: outboxd
spec:
  selector:
    matchLabels: {app.kubernetes.io/name: outboxd}
  podMetricsEndpoints:
    - port: http
      path: /metrics
      interval: 15s
