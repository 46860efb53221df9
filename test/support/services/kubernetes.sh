# Sourced by ctl: the programs that test the Helm chart and the kustomization.

# helm_tool: prints the directory of helm and helm3.
helm_tool() {
  local root=$CACHE/helm-4.2.0-3.14.4
  cached "$root" helm_fetch "$root"
  echo "$root/run"
}

helm_fetch() { # ROOT
  conda_fetch "$1" kubernetes-helm=4.2.0
  mkdir "$1/helm3"
  conda_fetch "$1/helm3" kubernetes-helm=3.14.4
  ln -s "$1/helm3/run/helm" "$1/run/helm3"
}

# kubernetes_tool: prints the directory of etcd, the control plane, kubelet, kubectl and both Helms. Its subdirectory
# crds has the Prometheus operator's definitions of the PodMonitor and the PrometheusRule.
kubernetes_tool() {
  local root=$CACHE/kubernetes-1.34.3-etcd-3.4.16-operator-0.92.1
  cached "$root" kubernetes_fetch "$root"
  echo "$root/run"
}

kubernetes_fetch() { # ROOT
  local helm operator=github.com/prometheus-operator/prometheus-operator@v0.92.1
  helm=$(helm_tool)
  conda_fetch "$1" kubernetes-{server,node,client}=1.34.3 etcd=3.4.16
  ln -s "$helm"/helm{,3} "$1/run/"
  go -C "$1" mod download "$operator"
  install -D -m 644 -t "$1/run/crds" "$(go env GOMODCACHE)/$operator"/example/prometheus-operator-crd/*_{podmonitors,prometheusrules}.yaml
}
