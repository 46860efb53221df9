# Sourced by ctl: a Kafka Connect worker with Debezium's connectors, from the jars on Maven Central.

# The directory name includes the pom's checksum, so a changed pom is downloaded again.
connect_folder() { echo "$CACHE/connect-$(cksum <"$here/connect/pom.xml" | cut -d' ' -f1)"; }

connect_fetch() { fetch_jars "$(connect_folder)" "$here/connect/pom.xml"; }

connect_start() {
  local java options broker conf=$RUN/$1/connect.properties; broker=$(address kafka)
  running kafka || { echo "Kafka is not running at $broker: start the service kafka first" >"$(log "$1")"; return 1; }
  cp "$here/kafka/log4j2.properties" "$RUN/$1/"
  { cat "$here/connect/connect.properties"; echo "bootstrap.servers=$broker"; echo "listeners=http://127.0.0.1:$(port "$1")"; } >"$conf"
  java_command "$1" "$(connect_folder)"
  read -ra options <<<"${OUTBOXD_TEST_CONNECT_JAVA:-}"
  spawn "$1" "${java[@]}" -Xmx384m "${options[@]}" org.apache.kafka.connect.cli.ConnectDistributed "$conf"
}

# The worker serves /connectors once it has joined its group and read its topics.
connect_ready() {
  local line
  line=$(
    exec 2>/dev/null 3<>"/dev/tcp/127.0.0.1/$(port "$1")" && printf 'GET /connectors HTTP/1.0\r\n\r\n' >&3 && head -n 1 <&3
  ) && [[ $line == *' 200 '* ]]
}
connect_after_start() { :; }
