# Sourced by ctl: the programs that validate the Helm chart and the kustomization.

# kubernetes_tool: prints the directory of etcd, kube-apiserver, kube-controller-manager, kubectl, helm and helm3.
kubernetes_tool() {
  local root=$CACHE/kubernetes-1.34.3-etcd-3.4.16-helm-4.2.0-3.14.4
  cached "$root" kubernetes_fetch "$root"
  echo "$root/run"
}

kubernetes_fetch() { # ROOT
  conda_fetch "$1" kubernetes-server=1.34.3 kubernetes-client=1.34.3 etcd=3.4.16 kubernetes-helm=4.2.0
  mkdir "$1/helm3"
  conda_fetch "$1/helm3" kubernetes-helm=3.14.4
  ln -s "$1/helm3/run/helm" "$1/run/helm3"
}
