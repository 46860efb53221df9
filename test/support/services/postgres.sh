# Sourced by ctl: Postgres servers, from conda-forge, or from Debian where conda-forge has none.

declare -A POSTGRES_RELEASES=([13]=13.23 [14]=14.23 [15]=15.18 [16]=16.14 [17]=17.10 [18]=18.6 [19]=19-debian)

postgres_release() {
  case $1 in
  postgres-timescale) echo 17-timescaledb-2.19-debian ;;
  *) echo "${POSTGRES_RELEASES[$(version "$1")]:-}" ;;
  esac
}
postgres_bin() { echo "$CACHE/postgres-$(postgres_release "$1")/run"; }

postgres_fetch() { # NAME
  local release; release=$(postgres_release "$1")
  [ -n "$release" ] || fail "OUTBOXD_TEST_POSTGRES_VERSION is $POSTGRES_VERSION; use one of: ${!POSTGRES_RELEASES[*]}"
  local root=$CACHE/postgres-$release
  case $release in
  17-timescaledb-*) cached "$root" postgres_from_debian "$root" 17 trixie 2.19 postgresql-17-timescaledb ;;
  19-debian) cached "$root" postgres_from_debian "$root" 19 experimental 19 postgresql-19 'libpq5=19*' ;;
  *) cached "$root" conda_fetch "$root" "postgresql=$release" ;;
  esac
  [ "$1" != postgres-decoderbufs ] || cached "$DECODERBUFS" decoderbufs_fetch
}

# postgres_from_debian ROOT MAJOR SUITE SERIES PACKAGE...
postgres_from_debian() {
  local root=$1 bin=usr/lib/postgresql/$2/bin; shift 2
  debian_fetch "$root" "$@"
  # initdb and pg_ctl run the program named postgres in their own directory, so that must be a wrapper too.
  mv "$root/$bin/postgres" "$root/$bin/postgres-server"
  debian_programs "$root" "$bin"/{postgres-server,initdb,pg_ctl,pg_isready,pg_basebackup,pg_dump,psql}
  printf '#!/bin/sh\nexec "${0%%/*}/../../../../../run/postgres-server" "$@"\n' >"$root/$bin/postgres"
  chmod 755 "$root/$bin/postgres"
}

# Debian's build of the plugin loads into any server of the same major version. Only it and its one library are kept.
DECODERBUFS=$CACHE/decoderbufs-2.1-bookworm
decoderbufs_fetch() {
  local root=$DECODERBUFS/root
  debian_fetch "$root" bookworm 2.1 postgresql-15-decoderbufs
  cp "$root/usr/lib/postgresql/15/lib/decoderbufs.so" "$root"/usr/lib/*-linux-gnu*/libprotobuf-c.so.1 "$DECODERBUFS/"
  rm -rf "$root"
}

postgres_start() { # NAME
  local bin data more='-c wal_level=logical'; bin=$(postgres_bin "$1"); data=$(data "$1")
  cd "$data"
  case $1 in
  postgres-timestamps) more+=' -c track_commit_timestamp=on' ;; # outboxd verify reads them
  postgres-decoderbufs) local -x LD_LIBRARY_PATH=$DECODERBUFS; more+=" -c dynamic_library_path='\$libdir:$DECODERBUFS'" ;;
  postgres-timescale) more+=' -c shared_preload_libraries=timescaledb -c timescaledb.telemetry_level=off' ;;
  postgres-replica) more='' ;; # PostgreSQL's default, which ALTER SYSTEM may change
  postgres-standby) postgres_copy "$1" || return 1; more+=" $(postgres_follow)" ;;
  esac
  cp "$here/postgres/postgresql.conf" "$here/postgres/pg_hba.conf" "$RUN/$1/"
  if [ ! -f "$data/PG_VERSION" ]; then
    as_service "$bin/initdb" -D "$data" -U postgres -A trust -E UTF8 --locale=C --no-sync >"$(log "$1")" 2>&1 9>&- || return 1
  fi
  if [ -n "${OUTBOXD_TEST_STOCK:-}" ]; then
    more=''
    { cat "$data/postgresql.conf"; grep -E '^(listen_addresses|unix_socket)' "$here/postgres/postgresql.conf"; } >"$RUN/$1/postgresql.conf"
    sed -i '/trust$/d' "$RUN/$1/pg_hba.conf"
  fi
  touch "$(log "$1")"
  chown "$SERVICE_USER" "$(log "$1")"
  as_service "$bin/pg_ctl" -D "$data" -l "$(log "$1")" -s -w -t 180 start \
    -o "-c config_file='$RUN/$1/postgresql.conf' -c hba_file='$RUN/$1/pg_hba.conf' -c port=$(port "$1") $more" \
    >/dev/null 2>&1 </dev/null 9>&-
}

# postgres_upgrade NAME: stops the server, and gives its data to the next major version with pg_upgrade.
postgres_upgrade() {
  [ "$1" = postgres17 ] || fail "upgrade $1: only postgres17 can be upgraded"
  local data old new sockets; data=$(data "$1"); old=$(postgres_bin "$1")
  do_stop "$1"
  touch "$RUN/$1/upgraded"
  version "$1" >"$RUN/$1/version"
  postgres_fetch "$1"
  new=$(postgres_bin "$1")
  mv "$data" "$data.old"
  make_folders "$1"
  cd "$data"
  sockets=$(as_service mktemp -d -p /tmp) # servers in other network namespaces may have the same port, and $data is too long a path
  {
    as_service "$new/initdb" -D "$data" -U postgres -A trust -E UTF8 --locale=C --no-sync --no-data-checksums &&
      as_service "$new/pg_upgrade" -b "$old" -B "$new" -d "$data.old" -D "$data" -U postgres --no-sync \
        -p "$(port "$1")" -P "$(port "$1")" -s "$sockets" -o '-c wal_level=logical' -O '-c wal_level=logical'
  } >"$RUN/$1/upgrade.log" 2>&1 </dev/null 9>&- || fail "upgrade $1: $(tail -n 20 "$RUN/$1/upgrade.log")"
  # pg_upgrade leaves the settings and the certificates to the administrator.
  find "$data.old" -maxdepth 1 \( -name postgresql.auto.conf -o -name 'test*' \) -exec cp -p {} "$data/" \;
  rm -rf "$data.old" "$sockets"
  do_start "$1"
}

postgres_sql() { # NAME OPTION...
  "$(postgres_bin "$1")/psql" -XAtq -v ON_ERROR_STOP=1 -h 127.0.0.1 -p "$(port "$1")" -U postgres -d postgres "${@:2}" >/dev/null
}

# postgres_copy STANDBY: copies the running primary, which keeps WAL for the standby in a slot.
postgres_copy() {
  [ ! -f "$(data "$1")/PG_VERSION" ] || return 0
  postgres_sql postgres -c \
    "SELECT pg_create_physical_replication_slot('standby', true) WHERE NOT EXISTS (SELECT FROM pg_replication_slots WHERE slot_name = 'standby')" || return 1
  as_service "$(postgres_bin "$1")/pg_basebackup" -h 127.0.0.1 -p "$(port postgres)" -U postgres -D "$(data "$1")" \
    -X stream -c fast -S standby -R --no-sync >"$(log "$1")" 2>&1 9>&-
}

# postgres_follow: the standby's options, on one line because pg_ctl passes them to a shell. Postgres 17 can synchronize slots.
postgres_follow() {
  local sync=''
  [ "$POSTGRES_VERSION" -lt 17 ] || sync="-c sync_replication_slots=on"
  echo "$sync -c hot_standby_feedback=on -c wal_receiver_status_interval=1s -c primary_slot_name=standby" \
    "-c primary_conninfo='host=127.0.0.1 port=$(port postgres) user=postgres dbname=postgres application_name=standby'"
}

postgres_ready() { "$(postgres_bin "$1")/pg_isready" -q -h 127.0.0.1 -p "$(port "$1")" -U postgres; }
postgres_after_start() { [ -n "${OUTBOXD_TEST_STOCK:-}" ] || postgres_sql "$1" -f "$here/postgres/roles.sql" || fail "$1: could not create the roles"; }
