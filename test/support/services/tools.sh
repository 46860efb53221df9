# Sourced by ctl: the programs other than Go that the tests need.

. "$here/kubernetes.sh"
. "$here/deployment.sh"

TOOLS=(cc avro promtool prometheus pgbouncer pgpool helm kubernetes goreleaser compose docker containerd stand-ins machine-252 machine-257 systemd-252 systemd-257 qemu linters actionlint govulncheck deserializers python node java php spring spring-recipes django eventuate modulith symfony consumers-{node,python,python-codecs} orms-{node,python})
MAVEN_VERSION=3.10.3
JAVA_ROOT=$CACHE/java-25.0.2-maven-$MAVEN_VERSION

# A JDK, because some tests run Java source files. kafka-secure needs openssl for its certificates.
java_fetch() { cached "$JAVA_ROOT" java_install; }

# conda-forge's Maven is older. It only fetches the pinned one, through the mirrors of the machine's Maven settings.
java_install() {
  conda_fetch "$JAVA_ROOT" openjdk=25.0.2 maven=3.9.16 'openssl>=3.2,<4'
  locked "$CACHE/maven.lock" maven "$DEPENDENCY_PLUGIN:copy" -DoutputDirectory="$JAVA_ROOT" \
    -Dartifact="org.apache.maven:apache-maven:$MAVEN_VERSION:tar.gz:bin" || fail "could not fetch Maven $MAVEN_VERSION"
  tar -xzf "$JAVA_ROOT"/apache-maven-*.tar.gz -C "$JAVA_ROOT" --no-same-owner
  ln -sf "../../apache-maven-$MAVEN_VERSION/bin/mvn" "$JAVA_ROOT/usr/bin/mvn"
}

DEPENDENCY_PLUGIN=org.apache.maven.plugins:maven-dependency-plugin:3.11.0
maven() { JAVA_HOME=$JAVA_ROOT/usr/lib/jvm MAVEN_OPTS="$(java_trust) ${MAVEN_OPTS:-}" "$JAVA_ROOT/usr/bin/mvn" -B -q -Dmaven.repo.local="$CACHE/maven" "$@" >&2; }

# do_tool NAME: prints the path of a tool, downloading it first if necessary.
do_tool() {
  local root
  case $1 in
  cc) # Go's race detector needs a C compiler
    command -v "$(go env CC)" && return
    root=$CACHE/gcc-16.2.0
    cached "$root" conda_fetch "$root" gcc=16.2.0
    echo "$root/usr/bin/gcc" ;;
  linters) # for the scripts; prints the directory of both linters
    root=$CACHE/ruff-0.16.9-shellcheck-0.11.0
    cached "$root" conda_fetch "$root" ruff=0.16.9 shellcheck=0.11.0
    echo "$root/run" ;;
  actionlint)
    root=$CACHE/actionlint-1.7.12
    cached "$root" conda_fetch "$root" actionlint=1.7.12
    echo "$root/run/actionlint" ;;
  govulncheck) # a build by an older Go cannot read newer code
    root=$CACHE/govulncheck-1.11.0-$(go env GOVERSION)
    cached "$root" env GOBIN="$root" CGO_ENABLED=0 go install golang.org/x/vuln/cmd/govulncheck@v1.11.0
    echo "$root/govulncheck" ;;
  promtool)
    root=$CACHE/promtool-2.53
    cached "$root" promtool_fetch "$root"
    echo "$root/run/promtool" ;;
  prometheus)
    root=$CACHE/prometheus-2.53
    cached "$root" prometheus_fetch "$root"
    echo "$root/run/prometheus" ;;
  pgbouncer)
    root=$CACHE/pgbouncer-1.24
    cached "$root" pgbouncer_fetch "$root"
    echo "$root/run/pgbouncer" ;;
  pgpool)
    root=$CACHE/pgpool-4.6
    cached "$root" pgpool_fetch "$root"
    echo "$root/run/pgpool" ;;
  helm) helm_tool ;;
  kubernetes) kubernetes_tool ;;
  avro) avro_tool ;;
  goreleaser)
    root=$CACHE/goreleaser-2.11.2
    cached "$root" conda_fetch "$root" goreleaser=2.11.2
    echo "$root/run/goreleaser" ;;
  compose)
    root=$CACHE/docker-compose-5.5.1
    cached "$root" conda_fetch "$root" docker-compose=5.5.1
    echo "$root/run/docker-compose" ;;
  docker) docker_tool ;;
  containerd) containerd_tool ;;
  stand-ins) stand_ins_tool ;;
  machine-252) machine_tool bookworm 252 ;;
  machine-257) machine_tool trixie 257 ;;
  systemd-252) systemd_tool bookworm 252 ;;
  systemd-257) systemd_tool trixie 257 ;;
  qemu) # prints the directory of qemu-aarch64 and qemu-x86_64
    root=$CACHE/qemu-user-7.2
    cached "$root" qemu_fetch "$root"
    echo "$root/run" ;;
  deserializers) deserializers_tool ;;
  python | node | java | php | spring) example_tool "$1" ;;
  spring-recipes) spring_recipes_tool ;;
  django | eventuate | modulith | symfony) framework_tool "$1" ;;
  consumers-node | consumers-python | consumers-python-codecs) adoption_tool consumers "${1#consumers-}" ;;
  orms-node | orms-python) adoption_tool orms "${1#orms-}" ;;
  *) fail "ctl tool: unknown tool $1; use one of: ${TOOLS[*]}" ;;
  esac
}

promtool_fetch() { debian_fetch "$1" trixie 2.53 promtool; debian_programs "$1" usr/bin/promtool; }

prometheus_fetch() { debian_fetch "$1" trixie 2.53 prometheus; debian_programs "$1" usr/bin/prometheus; }

pgbouncer_fetch() { debian_fetch "$1" trixie 1.24 pgbouncer; debian_programs "$1" usr/sbin/pgbouncer; }

pgpool_fetch() { debian_fetch "$1" trixie 4.6 pgpool2; debian_programs "$1" usr/sbin/pgpool; }

qemu_fetch() { debian_fetch "$1" bookworm 7 qemu-user; debian_programs "$1" usr/bin/qemu-aarch64 usr/bin/qemu-x86_64; }

# systemd_tool SUITE VERSION: prints the path of a systemd-analyze that reads its own release's units instead of the machine's.
systemd_tool() {
  local root=$CACHE/systemd-$2
  cached "$root" systemd_fetch "$root" "$@"
  echo "$root/systemd-analyze"
}

# The wrapper of debian_programs lacks systemd's private library directory.
systemd_fetch() { # ROOT SUITE VERSION
  debian_fetch "$@" systemd
  cat >"$1/systemd-analyze" <<'SH'
#!/bin/sh
root=$(cd "${0%/*}" && pwd) || exit
export SYSTEMD_UNIT_PATH="$root/usr/lib/systemd/system"
for loader in "$root"/usr/lib/*-linux-gnu*/ld-linux*.so.*; do
  exec "$loader" --inhibit-cache --library-path "${loader%/*}:${loader%/*}/systemd:$root/usr/lib/systemd" "$root/usr/bin/systemd-analyze" "$@"
done
SH
  chmod 755 "$1/systemd-analyze"
}
