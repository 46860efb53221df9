# The base that every connector extends. Do not apply it directly.
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
labels:
  - includeSelectors: true
    pairs: {app.kubernetes.io/name: outboxd}
resources:
  - deployment.yaml
  - poddisruptionbudget.yaml
