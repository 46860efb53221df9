# Sourced by ctl: MySQL servers from conda-forge, and MariaDB servers from Debian's stable suites.

declare -A MYSQL_RELEASES=([5.7]=5.7.20 [8.0]=8.0.33 [8.4]=8.4.2 [9.6]=9.6.0)
# A suite keeps one MariaDB series, and its mirrors keep only the newest patch release.
declare -A MARIADB_SUITES=([10.11]=bookworm [11.8]=trixie)

mysql_root() {
  case $1 in
  mariadb*) echo "$CACHE/mariadb-$(version "$1")-debian-${MARIADB_SUITES[$(version "$1")]:-}" ;;
  *) echo "$CACHE/mysql-${MYSQL_RELEASES[$(version "$1")]:-}" ;;
  esac
}

mysql_fetch() { # NAME
  [ -n "${MYSQL_RELEASES[$MYSQL_VERSION]:-}" ] || fail "OUTBOXD_TEST_MYSQL_VERSION is $MYSQL_VERSION; use one of: ${!MYSQL_RELEASES[*]}"
  [ -n "${MARIADB_SUITES[$MARIADB_VERSION]:-}" ] || fail "OUTBOXD_TEST_MARIADB_VERSION is $MARIADB_VERSION; use one of: ${!MARIADB_SUITES[*]}"
  cached "$(mysql_root "$1")" mysql_download "$1"
}

mysql_download() { # NAME
  local root series; root=$(mysql_root "$1"); series=$(version "$1")
  case $1 in
  mysql57) conda_fetch "$root" "mysql=${MYSQL_RELEASES[$series]}" ;;
  mysql*) conda_fetch "$root" "mysql-server=${MYSQL_RELEASES[$series]}" "mysql-client=${MYSQL_RELEASES[$series]}" ;;
  *)
    debian_fetch "$root" "${MARIADB_SUITES[$series]}" "$series" mariadb-server-core mariadb-client-core galera-4 openssl
    debian_programs "$root" usr/sbin/mariadbd usr/bin/mariadb usr/bin/openssl
    mariadb_certificate "$root" ;;
  esac
}

# mariadb_certificate ROOT: since 11.4, MariaDB creates a self-signed certificate with a large RSA key at each start.
# Its handshakes cost the server more than the tests' queries do. This certificate has a cheap key instead.
mariadb_certificate() {
  "$1/run/openssl" req -config /dev/null -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 3650 -subj '/CN=MariaDB Server' \
    -keyout "$1/server.key" -out "$1/server.crt" 2>"$1/log" || fail "openssl could not create MariaDB's certificate; see $1/log"
}

# mysql_command NAME: sets the array server to the command line shared by initialization and startup.
mysql_command() {
  local root share plugins program=mysqld; root=$(mysql_root "$1")
  case $1 in mariadb*) program=mariadbd ;; esac
  share=$root/usr/share/mariadb
  [ -d "$share" ] || share=$root/usr/share/mysql
  plugins=$root/usr/lib/plugin
  [ -d "$plugins" ] || plugins=$root/usr/lib/mysql/plugin
  # Servers that share a tmpdir delete each other's files when they start.
  server=("$root/run/$program" --defaults-file="$RUN/$1/my.cnf" --basedir="$root/usr" --datadir="$(data "$1")" --tmpdir="$RUN/$1"
    --lc-messages-dir="$share" --character-sets-dir="$share/charsets" --plugin-dir="$plugins" --server-id="$(mysql_server_id "$1")")
}

mysql_start() { # NAME
  local dir=$RUN/$1 kind=${1%%[0-9-]*} server more
  cat "$here/mysql/server.cnf" "$here/mysql/$kind.cnf" >"$dir/my.cnf"
  [ "$1" = "$kind" ] || [ ! -f "$here/mysql/$1.cnf" ] || cat "$here/mysql/$1.cnf" >>"$dir/my.cnf"
  cp "$here/mysql/users.sql" "$dir/"
  mysql_command "$1"
  cd "$(data "$1")"
  if [ ! -f "$dir/initialized" ]; then
    local template; template=$(mysql_root "$1")/template-$(cat "$here/mysql/server.cnf" "$here/mysql/$kind.cnf" | cksum | cut -d' ' -f1)
    cached "$template" mysql_template "$1" "$template" || return 1
    find . -mindepth 1 -delete
    as_service cp -r "$template/data/." . || return 1
    touch "$dir/initialized"
  fi
  case $1 in
  mysql-group?) group_configure "$1" ;;
  mariadb-galera?) galera_configure "$1" ;;
  mariadb | mariadb-standby)
    [ "$MARIADB_VERSION" = 10.11 ] || printf 'ssl_%s = %s\n' cert "$(mysql_root "$1")/server.crt" key "$(mysql_root "$1")/server.key" >>"$dir/my.cnf" ;;
  esac
  # The X protocol would listen on all addresses, and the default secure_file_priv may not exist.
  [ -z "${OUTBOXD_TEST_STOCK:-}" ] || grep -E '^(\[|loose_mysqlx|secure_file_priv)' "$here/mysql/$kind.cnf" >"$dir/my.cnf"
  # The socket of a killed server would block the next one until the process is reaped.
  rm -f socket socket.lock
  read -ra more <<<"${OUTBOXD_TEST_MYSQL_OPTIONS:-}"
  # The socket path is relative to the data directory, because an absolute path may be too long.
  spawn "$1" "${server[@]}" --bind-address=127.0.0.1 --port="$(port "$1")" --socket=socket --init-file="$dir/users.sql" "${more[@]}"
}

# The nodes of a Galera cluster share one id.
mysql_server_id() { case $1 in mariadb-galera?) echo 1 ;; *) port "$1" ;; esac; }

# mysql_template NAME DIRECTORY: initializing takes seconds, so later servers start from a copy. Each gets its own server_uuid.
mysql_template() {
  find . -mindepth 1 -delete
  "${1%%[0-9-]*}_initialize" "$1" >"$(log "$1")" 2>&1 9>&- || exit 1
  rm -f auto.cnf
  cp -r . "$2/data" || exit 1
}

mysql_initialize() { as_service "${server[@]}" --initialize-insecure --skip-log-bin; }
# mariadb-install-db would start the server without its loader, so bootstrap the system tables from the same SQL files.
mariadb_initialize() {
  local tables; tables=$(echo "$(mysql_root "$1")"/usr/share/m*/*_system_tables.sql)
  as_service mkdir mysql
  {
    printf '%s\n' 'USE mysql;' 'SET @auth_root_socket=NULL;' 'SET @skip_auth_anonymous=1;'
    cat "$tables" "${tables%.sql}_data.sql"
  } | as_service "${server[@]}" --bootstrap --skip-log-bin
}

mysql_client() { # NAME OPTION...: as the administrator
  local client=(mysql --no-defaults --ssl-mode=DISABLED)
  case $1 in mariadb*) client=(mariadb --no-defaults --skip-ssl) ;; esac
  "$(mysql_root "$1")/run/${client[0]}" "${client[@]:1}" -h 127.0.0.1 -P "$(port "$1")" -u root "${@:2}"
}

# The server runs users.sql before it accepts connections.
mysql_ready() { grep -q 'ready for connections' "$(log "$1")" && mysql_client "$1" -e 'DO 0' >/dev/null 2>&1; }
mysql_after_start() {
  case $1 in
  mysql-group?) group_join "$1" ;;
  mariadb-galera?) await "$1" galera_synced "$1" ;;
  esac
}
