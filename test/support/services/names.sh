# Sourced by ctl: the services, their versions and their addresses.

# Every port is in the block of 100 that starts at BASE. The last one, 99, belongs to test/support/harness.
BASE=$((20000 + ${OUTBOXD_TEST_PORT_OFFSET:-0}))
declare -A PORTS=(
  [postgres]=0 [postgres-timestamps]=1 [postgres-replica]=2 [postgres-standby]=3 [postgres13]=4 [postgres-decoderbufs]=5
  [postgres-timescale]=6 [postgres17]=7
  [mysql]=10 [mysql-nogtid]=11 [mysql-nobinlog]=12 [mysql-standby]=13 [mysql57]=14
  [mysql-group1]=15 [mysql-group2]=16 [mysql-group3]=17
  [mariadb]=20 [mariadb-defaults]=21 [mariadb-standby]=22
  [mariadb-galera1]=23 [mariadb-galera2]=24 [mariadb-galera3]=25 # and 10 and 20 higher
  [patroni1]=30 [patroni2]=31 [patroni3]=32                      # and 10 higher for the REST API
  [etcd]=46                                                      # and the next port
  [kafka]=50 [kafka-autocreate]=52 [kafka-secure]=60             # a broker's controller or ZooKeeper has the next port
  [kafka-production]=26 [kafka-second]=57
  [connect]=54 [registry]=56
  [kafka3-1]=70 [kafka3-2]=80 [kafka3-3]=90
  [kafka-tls1]=73 [kafka-tls2]=83 [kafka-tls3]=93
)
declare -A SECURE_PORTS=([SSL]=62 [MTLS]=63 [SASL_SSL]=64 [SASL_PLAINTEXT]=65)
mapfile -t SERVICES < <(printf '%s\n' "${!PORTS[@]}" | LC_ALL=C sort)
CLUSTER=(kafka3-1 kafka3-2 kafka3-3) # kafka3 is an alias for all three
TLS_CLUSTER=(kafka-tls1 kafka-tls2 kafka-tls3) # and kafka-tls for these

check_name() { [[ $1 =~ ^(kafka3|kafka-tls|patroni)$ ]] || [ -n "${PORTS[${1:-none}]:-}" ] || fail "ctl: unknown service $1; use one of: ${SERVICES[*]} kafka3 kafka-tls patroni"; }

# kind NAME: the prefix of the functions that run the service.
kind() { case $1 in kafka*) echo kafka ;; connect | registry | etcd) echo "$1" ;; patroni?) echo patroni ;; postgres*) echo postgres ;; *) echo mysql ;; esac; }

declare -A DEFAULT_VERSIONS=([POSTGRES]=18 [MYSQL]=8.4 [MARIADB]=11.8 [KAFKA]=4.4)
POSTGRES_VERSION=${OUTBOXD_TEST_POSTGRES_VERSION:-${DEFAULT_VERSIONS[POSTGRES]}}
MYSQL_VERSION=${OUTBOXD_TEST_MYSQL_VERSION:-${DEFAULT_VERSIONS[MYSQL]}}
MARIADB_VERSION=${OUTBOXD_TEST_MARIADB_VERSION:-${DEFAULT_VERSIONS[MARIADB]}}
KAFKA_VERSION=${OUTBOXD_TEST_KAFKA_VERSION:-${DEFAULT_VERSIONS[KAFKA]}}
declare -A KAFKA_RELEASES=([2.8]=2.8.2 [3.5]=3.5.1 [3.9]=3.9.2 [4.4]=4.4.0)
[ -n "${KAFKA_RELEASES[$KAFKA_VERSION]:-}" ] || fail "OUTBOXD_TEST_KAFKA_VERSION is $KAFKA_VERSION; use one of: ${!KAFKA_RELEASES[*]}"

# version NAME: the release series that the service runs.
version() {
  case $1 in
  postgres13) echo 13 ;;
  postgres17) if [ -e "$RUN/$1/upgraded" ]; then echo 18; else echo 17; fi ;;
  postgres-decoderbufs) echo 15 ;;
  postgres-timescale) echo 17 ;;
  postgres* | patroni?) echo "$POSTGRES_VERSION" ;;
  etcd) echo 3.4.16 ;;
  mysql57) echo 5.7 ;;
  mysql-group?) echo 8.0 ;;
  mysql*) echo "$MYSQL_VERSION" ;;
  mariadb-galera?) echo 10.11 ;;
  mariadb*) echo "$MARIADB_VERSION" ;;
  kafka | kafka-autocreate) echo "${KAFKA_RELEASES[$KAFKA_VERSION]}" ;;
  kafka*) echo "${KAFKA_RELEASES[4.4]}" ;;
  connect) echo 4.3.1 ;;
  registry) echo 2.3.1.Final ;;
  esac
}

first_port() { echo $((BASE + PORTS[$1])); }
port() { if [ -e "$RUN/$1/moved" ]; then echo $((BASE + PORTS[$1] + 2)); else first_port "$1"; fi; }
controller_port() { echo $((BASE + PORTS[$1] + 1)); }
# A PROXIED listener binds one port and advertises another, where a test puts its proxy.
proxied_port() { case $1 in kafka-tls? | kafka-production) echo $((BASE + PORTS[$1] + 2)) ;; *) echo $((BASE + PORTS[$1] + 6)) ;; esac; }
proxy_port() {
  case $1 in kafka-production) echo $((BASE + PORTS[$1] + 3)) ;; kafka-tls?) echo $((BASE + PORTS[$1] + 5)) ;; *) echo $((BASE + PORTS[$1] + 7)) ;; esac
}
PROXY_HOST=${OUTBOXD_TEST_PROXY_HOST:-127.0.0.1}
proxy_address() { echo "$PROXY_HOST:$(proxy_port "$1")"; }
proxy_pair() { echo "$(proxy_address "$1")=127.0.0.1:$(proxied_port "$1")"; }

address() {
  local at=127.0.0.1:$((BASE + PORTS[$1]))
  case $1 in
  kafka*) echo "$at" ;;
  connect | etcd) echo "http://$at" ;;
  registry) echo "http://$at/apis/ccompat/v6" ;;
  postgres* | patroni?) echo "postgres://postgres@$at/postgres" ;;
  *) echo "mysql://root@$at/" ;;
  esac
}

# print_env: one NAME=value line for each variable that the tests read.
print_env() {
  local s name
  for s in "${SERVICES[@]}"; do
    name=${s^^}
    printf 'OUTBOXD_TEST_%s=' "${name//-/_}"
    address "$s"
  done
  for s in "${!SECURE_PORTS[@]}"; do echo "OUTBOXD_TEST_KAFKA_SECURE_$s=127.0.0.1:$((BASE + SECURE_PORTS[$s]))"; done
  cat <<ENV
OUTBOXD_TEST_KAFKA3=$(address kafka3-1),$(address kafka3-2),$(address kafka3-3)
OUTBOXD_TEST_KAFKA3_PROXIED=$(proxy_pair kafka3-1),$(proxy_pair kafka3-2),$(proxy_pair kafka3-3)
OUTBOXD_TEST_KAFKA_TLS=$(address kafka-tls1),$(address kafka-tls2),$(address kafka-tls3)
OUTBOXD_TEST_KAFKA_TLS_PROXIED=$(proxy_pair kafka-tls1),$(proxy_pair kafka-tls2),$(proxy_pair kafka-tls3)
OUTBOXD_TEST_KAFKA_TLS_CERTIFICATES=$RUN/kafka-tls
OUTBOXD_TEST_KAFKA_SECURE_PROXIED=$(proxy_pair kafka-secure)
OUTBOXD_TEST_KAFKA_SECURE_CERTIFICATES=$RUN/kafka-secure/certificates
OUTBOXD_TEST_KAFKA_PRODUCTION_PROXIED=$(proxy_pair kafka-production)
OUTBOXD_TEST_KAFKA_PRODUCTION_CERTIFICATES=$RUN/kafka-production/certificates
OUTBOXD_TEST_KAFKA_LIBS=$(kafka_folder kafka)/libs
OUTBOXD_TEST_KAFKA_CLASSES=$(kafka_archive kafka)/kafka.jsa
OUTBOXD_TEST_CONNECT_LIBS=$(connect_folder)/libs
OUTBOXD_TEST_POSTGRES_BIN=$(postgres_bin postgres)
OUTBOXD_TEST_MYSQL_BIN=$(mysql_root mysql)/run
OUTBOXD_TEST_POSTGRES_VERSION=$POSTGRES_VERSION
OUTBOXD_TEST_MYSQL_VERSION=$MYSQL_VERSION
OUTBOXD_TEST_MARIADB_VERSION=$MARIADB_VERSION
OUTBOXD_TEST_KAFKA_VERSION=$KAFKA_VERSION
OUTBOXD_TEST_PATRONI=$(address patroni1)
OUTBOXD_TEST_PATRONICTL=$(patroni_root)/bin/patronictl
OUTBOXD_TEST_CTL=$here/ctl
OUTBOXD_TEST_POOL=$RUN/pool
PATH=$JAVA_ROOT/usr/lib/jvm/bin:$PATH:$JAVA_ROOT/usr/bin
ENV
}
