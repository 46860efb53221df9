# Sourced by ctl: Kafka in KRaft combined mode (broker and controller), from the jars on Maven Central.
# Kafka 2.8 runs with ZooKeeper, because its KRaft mode was a preview without transactions.

uses_zookeeper() { [[ $(version "$1") == 2.* ]]; }

kafka_folder() { echo "$CACHE/kafka-$(version "$1")"; }

kafka_fetch() {
  # Before 4.0, Kafka depends on an SLF4J binding for a different logger.
  fetch_jars "$(kafka_folder "$1")" "$here/kafka/pom.xml" -Dkafka.version="$(version "$1")" -DexcludeArtifactIds=slf4j-reload4j,slf4j-log4j12
}

fetch_jars() { # FOLDER POM MAVEN_OPTION...
  java_fetch
  cached "$1" locked "$CACHE/maven.lock" run_maven "$@"
}

run_maven() {
  local folder=$1 pom=$2; shift 2
  say "fetching ${folder##*/}"
  maven -f "$pom" "$@" "$DEPENDENCY_PLUGIN:copy-dependencies" -DincludeScope=runtime -DoutputDirectory="$folder/libs" ||
    fail "Maven could not fetch the jars of ${folder##*/}"
}

# java_trust: prints the options that make the fetched JDK trust the machine's certificate authorities, as other clients do.
java_trust() {
  local bundle=${SSL_CERT_FILE:-/etc/ssl/certs/ca-certificates.crt} store=$CACHE/authorities.p12
  [ -f "$bundle" ] || return 0
  "$JAVA_ROOT/usr/bin/openssl" pkcs12 -export -nokeys -jdktrust anyExtendedKeyUsage -passout pass:public -in "$bundle" -out "$store"
  echo "-Djavax.net.ssl.trustStore=$store -Djavax.net.ssl.trustStorePassword=public"
}

# java_command NAME DIRECTORY: sets the array java to a JVM command line tuned for fast startup, with DIRECTORY's jars and the service's classes.
java_command() {
  java=("$JAVA_ROOT/usr/lib/jvm/bin/java" -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:ReservedCodeCacheSize=240m -XX:-UsePerfData -Djava.awt.headless=true
    -Dlog4j2.configurationFile="$RUN/$1/log4j2.properties" -cp "$2/libs/*:$RUN/$1/classes")
}

# Cluster members and the secure brokers have an extra listener, PROXIED. It advertises an address
# on which a test can start a proxy.
kafka_settings() { # NAME
  local first=${OUTBOXD_TEST_KAFKA_FIRST_ID:-1} node=1 at voters='' proxied='' m peers=("$1")
  # After a kill, the broker can register again only when its old session has expired.
  [ ! -f "$(data "$1")/meta.properties" ] || echo broker.session.timeout.ms=2000
  case $1 in
  kafka3-*) node=${1: -1} peers=("${CLUSTER[@]}"); cat "$here/kafka/cluster.properties" ;;
  kafka-tls?) node=${1: -1} peers=("${TLS_CLUSTER[@]}"); cat "$here/kafka/tls.properties"; echo "ssl.keystore.location=$RUN/kafka-tls/broker.pem" ;;
  kafka-production) echo "ssl.keystore.location=$RUN/$1/certificates/broker.pem" ;;
  kafka-autocreate) echo auto.create.topics.enable=true ;; # to test that outboxd never triggers auto-creation
  esac
  node=$((node - 1 + first))
  at=PLAINTEXT://127.0.0.1:$(port "$1")
  echo "log.dirs=$(data "$1")"
  if uses_zookeeper "$1"; then
    printf '%s\n' "broker.id=$node" "listeners=$at" "zookeeper.connect=127.0.0.1:$(controller_port "$1")" zookeeper.session.timeout.ms=120000
    return
  fi
  printf '%s\n' process.roles=broker,controller controller.listener.names=CONTROLLER
  for m in "${!peers[@]}"; do voters+=${voters:+,}$((m + first))@127.0.0.1:$(controller_port "${peers[m]}"); done
  if [ "$1" = kafka-secure ]; then
    cat "$here/kafka/secure.properties"
    echo "ssl.keystore.location=$RUN/$1/certificates/broker.pem"
    echo "ssl.truststore.location=$RUN/$1/certificates/ca.pem"
    for m in SSL MTLS SASL_SSL SASL_PLAINTEXT; do at+=,$m://127.0.0.1:$((BASE + SECURE_PORTS[$m])); done
  fi
  echo "node.id=$node"
  case $1 in kafka3-* | kafka-tls? | kafka-secure | kafka-production) proxied=$(proxied_port "$1") ;; esac
  echo "listeners=$at,CONTROLLER://127.0.0.1:$(controller_port "$1")${proxied:+,PROXIED://127.0.0.1:$proxied}"
  echo "advertised.listeners=$at${proxied:+,PROXIED://$(proxy_address "$1")}"
  echo "controller.quorum.voters=$voters"
}

# kafka_certificates DIRECTORY: creates a CA and a broker certificate. Tests create the client certificates.
kafka_certificates() (
  [ ! -f "$1/broker.pem" ] || return 0
  PATH=$JAVA_ROOT/usr/bin:$PATH
  mkdir -p "$1" && cd "$1" || return 1
  exec >/dev/null 2>&1
  openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj '/CN=test authority' -keyout ca.key -out ca.pem \
    -addext basicConstraints=critical,CA:TRUE -addext keyUsage=critical,keyCertSign &&
    openssl req -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -subj '/CN=test broker' -keyout broker.key -out broker.csr &&
    printf 'subjectAltName=DNS:localhost,IP:127.0.0.1,IP:%s\nextendedKeyUsage=serverAuth,clientAuth\n' "$PROXY_HOST" >broker.ext &&
    openssl x509 -req -in broker.csr -CA ca.pem -CAkey ca.key -CAcreateserial -days 3650 -extfile broker.ext -out broker.crt &&
    cat broker.key broker.crt >broker.new && chmod 644 broker.new && mv broker.new broker.pem
)

# kafka_compile NAME CLASS: compiles a class of kafka/ into the service's directory.
kafka_compile() {
  "$JAVA_ROOT/usr/lib/jvm/bin/javac" -J-XX:TieredStopAtLevel=1 -Xlint:all,-path,-classfile -Werror -proc:none -cp "$(kafka_folder "$1")/libs/*" -d "$RUN/$1/classes" "$here/kafka/$2.java"
}

kafka_start() {
  local dir=$RUN/$1 conf=$RUN/$1/server.properties common=server.properties heap=384m java options=() extra main=(kafka.Kafka)
  [[ $1 != kafka-@(secure|production) ]] || kafka_certificates "$dir/certificates" || { say "$1: openssl could not create the certificates"; return 1; }
  [ "$1" != kafka-secure ] || kafka_compile "$1" HostedPolicy || return 1
  [[ $1 != kafka-tls? ]] || locked "$RUN/kafka-tls.lock" kafka_certificates "$RUN/kafka-tls" || { say "$1: openssl could not create the certificates"; return 1; }
  case $1 in kafka3-*) heap=256m ;; esac
  cp "$here/kafka/log4j2.properties" "$dir/"
  if [ "$1" = kafka-production ]; then
    common=production.properties
    # This logger reports each renewed session.
    printf 'logger.sessions.%s\n' name=org.apache.kafka.common.network.Selector level=debug >>"$dir/log4j2.properties"
  fi
  { cat "$here/kafka/$common"; kafka_settings "$1"; echo "${OUTBOXD_TEST_KAFKA_SETTINGS:-}"; } >"$conf"
  java_command "$1" "$(kafka_folder "$1")"
  cd "$(data "$1")"
  if uses_zookeeper "$1"; then
    kafka_compile "$1" WithZooKeeper || return 1
    main=(WithZooKeeper "$dir/zookeeper" "$(controller_port "$1")")
  else
    if [ ! -f meta.properties ]; then
      kafka_format "$1" || return 1
      [ "$1" != kafka ] || cached "$(kafka_archive "$1")" kafka_archive_classes "$1" || return 1
    fi
    options=(-XX:SharedArchiveFile="$(kafka_archive "$1")/kafka.jsa") # ignored if it is missing or outdated
  fi
  read -ra extra <<<"${OUTBOXD_TEST_KAFKA_JAVA:-}"
  spawn "$1" "${java[@]}" -Xms$heap -Xmx$heap "${options[@]}" "${extra[@]}" "${main[@]}" "$conf"
}

# kafka_format NAME: formatting takes a JVM of its own, so later brokers with the same node ID start from a copy.
kafka_format() {
  local template; template=$(kafka_folder "$1")/template-$(sed -n 's/^node.id=//p' "$conf")
  cached "$template" kafka_template "$1" "$template" || return 1
  find . -mindepth 1 -delete
  as_service cp -r "$template/data/." . || return 1
  local cluster=$BASE # outboxd tells clusters apart by their ids
  [ "$1" != kafka-second ] || cluster=$(port "$1")
  as_service sed -i "s/^cluster.id=.*/cluster.id=$(printf 'b3V0Ym94ZC10%09dA' "$cluster")/" meta.properties
}
kafka_template() { # NAME DIRECTORY
  as_service "${java[@]}" -Xmx128m kafka.tools.StorageTool format -t b3V0Ym94ZC10ZXN0LTAwMQ -c "$conf" >"$(log "$1")" 2>&1 9>&- || exit 1
  cp -r . "$2/data" || exit 1
}

kafka_archive() { echo "$(kafka_folder "$1")/archive-${JAVA_ROOT##*/}"; }

# kafka_archive_classes NAME: runs the broker once, to save the classes that it loads. That halves the cost of later starts.
kafka_archive_classes() {
  # A later class path may add to the archive's, but must begin with it.
  spawn "$1" "${java[@]}" -cp "$(kafka_folder "$1")/libs/*" -Xmx384m -XX:ArchiveClassesAtExit="$RUN/$1/kafka.jsa" kafka.Kafka "$conf" || exit 1
  do_stop "$1"
  mv "$RUN/$1/kafka.jsa" "$(kafka_archive "$1")/" || exit 1
  kafka_format "$1" || exit 1
}

# The broker logs this line once it is registered, unfenced and listening.
kafka_ready() { grep -qE 'Kafka Server started|KafkaServer id=[0-9]+\] started' "$(log "$1")" && listens "$(port "$1")"; }
kafka_after_start() { :; }

# do_move NAME: restarts a cluster member on its other port.
do_move() {
  [[ $1 == kafka3-* ]] || fail "ctl move: only kafka3-1, -2 and -3 have another port"
  do_stop "$1"
  if [ -e "$RUN/$1/moved" ]; then rm "$RUN/$1/moved"; else touch "$RUN/$1/moved"; fi
  do_start "$1"
}
