# Sourced by ctl: the root file systems for test/support/sandbox.

# docker_tool: prints the path of a Debian root with Docker.
docker_tool() {
  local root=$CACHE/docker-26.1
  cached "$root" engine_fetch "$root" 26.1 docker.io docker-cli docker-buildx curl ca-certificates
  echo "$root"
}

# containerd_tool: prints the path of a Debian root with what a kubelet needs.
containerd_tool() {
  local root=$CACHE/containerd-1.7
  cached "$root" engine_fetch "$root" 1.7 containerd containernetworking-plugins catatonit
  echo "$root"
}

engine_fetch() { # ROOT SERIES PACKAGE...
  system_fetch "$1" trixie "${@:2}" runc iptables iproute2
  ln -s xtables-legacy-multi "$1/usr/sbin/iptables" # as the package's scripts would
  ln -s xtables-legacy-multi "$1/usr/sbin/ip6tables"
}

# machine_tool SUITE VERSION: prints the path of a Debian root that systemd-nspawn, which it also contains, can boot.
machine_tool() {
  local root=$CACHE/machine-$2
  cached "$root" system_fetch "$root" "$@" systemd systemd-container passwd openssl
  echo "$root"
}

# system_fetch ROOT SUITE SERIES PACKAGE...: debian_fetch with the essential packages, and the files that their scripts create.
system_fetch() {
  debian_fetch "$@" '?essential' mount
  cp "$1/usr/share/base-passwd/passwd.master" "$1/etc/passwd"
  cp "$1/usr/share/base-passwd/group.master" "$1/etc/group"
  mkdir -p "$1"/var/lib/dpkg/{info,updates}
  touch "$1/var/lib/dpkg/status" "$1/etc/machine-id" "$1/etc/resolv.conf"
  echo '127.0.0.1 localhost' >"$1/etc/hosts"
}

# stand_ins_tool: prints the variables that locate the programs for the stand-ins for Compose's images.
stand_ins_tool() {
  postgres_fetch postgres
  kafka_fetch kafka
  printf '%s\n' "STAND_IN_POSTGRES=$(dirname "$(postgres_bin postgres)")" "STAND_IN_JAVA=$JAVA_ROOT" "STAND_IN_KAFKA=$(kafka_folder kafka)/libs"
}
