# The Helm chart in ../helm has more options; see docs/operate/kubernetes.md.
# One directory per connector. To add one, copy orders/, replace "orders" in both files, edit outboxd.env,
# create the secret as its kustomization.yaml shows, and list the directory below.
#
#   kubectl apply -k deploy/kubernetes
apiVersion: kustomize.config.k8s.io/v1beta1
kind: Kustomization
resources:
  - orders
  - invoices
  - networkpolicy.yaml # covers every connector
  # - podmonitor.yaml # requires the Prometheus operator
images:
  - name: outboxd
    newName: registry.example/outboxd # there is no published image: push the one of "make image" to your registry
    newTag: latest # replace with the tag that you pushed
