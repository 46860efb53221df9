# Sourced by ctl: the root file systems of test/platform/deployment, which runs their programs in a sandbox.

# podman_tool: prints the path of a Debian root with podman.
podman_tool() {
  local root=$CACHE/podman-4.3
  cached "$root" system_fetch "$root" bookworm 4.3 podman runc netavark aardvark-dns iptables iproute2 curl ca-certificates
  echo "$root"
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

# stand_ins_tool: prints the variables that tell the stand-ins for Compose's images where their programs are.
stand_ins_tool() {
  postgres_fetch postgres
  kafka_fetch kafka
  printf '%s\n' "STAND_IN_POSTGRES=$(postgres_bin postgres)" "STAND_IN_JAVA=$JAVA_ROOT/usr/lib/jvm/bin/java" "STAND_IN_KAFKA=$(kafka_folder kafka)/libs"
}
