# Allows ingress from Prometheus, and egress to DNS, the database and Kafka. Restrict the last rule to your servers.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: outboxd
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/name: outboxd}
  policyTypes: [Ingress, Egress]
  ingress:
    - ports: [{port: http}]
      from:
        - namespaceSelector:
            matchLabels: {kubernetes.io/metadata.name: monitoring}
  egress:
    - ports: [{port: 53, protocol: UDP}, {port: 53, protocol: TCP}]
    - ports: [{port: 5432}, {port: 3306}, {port: 9092}, {port: 9093}]
