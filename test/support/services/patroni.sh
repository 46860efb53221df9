# Sourced by ctl: a Patroni cluster of three members, from PyPI, and its etcd, from conda-forge.

etcd_root() { echo "$CACHE/etcd-$(version etcd)"; }
etcd_fetch() { cached "$(etcd_root)" conda_fetch "$(etcd_root)" "etcd=$(version etcd)"; }

etcd_start() {
  local peer=http://127.0.0.1:$(($(port etcd) + 1))
  spawn etcd "$(etcd_root)/run/etcd" --data-dir "$(data etcd)" --listen-client-urls "$(address etcd)" --advertise-client-urls "$(address etcd)" \
    --listen-peer-urls "$peer" --initial-advertise-peer-urls "$peer" --initial-cluster "default=$peer"
}

etcd_ready() { grep -q 'ready to serve client requests' "$(log etcd)" && listens "$(port etcd)"; }
etcd_after_start() { :; }

patroni_root() { echo "$CACHE/patroni-$(cat - "$here/patroni/requirements.txt" <<<"$PYTHON_VERSION" | cksum | cut -d' ' -f1)"; }
patroni_fetch() { postgres_fetch "$1"; cached "$(patroni_root)" patroni_install "$(patroni_root)"; }

patroni_install() { # ROOT
  python_venv "$1" "$PYTHON_VERSION"
  "$1/bin/pip" install -q --no-cache-dir -r "$here/patroni/requirements.txt" || fail "pip could not fetch Patroni"
}

# The environment is empty, because Patroni, libpq and urllib3 all take settings from it.
patroni_start() { # NAME
  local sql api=127.0.0.1:$(($(port "$1") + 10))
  sql=127.0.0.1:$(port "$1")
  running etcd || fail "$1: start etcd first"
  install -m 644 "$here/patroni/patroni.yml" "$RUN/$1/"
  spawn "$1" env -i PATH=/usr/bin:/bin PATRONI_NAME="$1" PATRONI_ETCD3_HOST="127.0.0.1:$(port etcd)" \
    PATRONI_RESTAPI_LISTEN="$api" PATRONI_RESTAPI_CONNECT_ADDRESS="$api" \
    PATRONI_POSTGRESQL_LISTEN="$sql" PATRONI_POSTGRESQL_CONNECT_ADDRESS="$sql" \
    PATRONI_POSTGRESQL_DATA_DIR="$(data "$1")/postgres" PATRONI_POSTGRESQL_PGPASS="$RUN/$1/pgpass" PATRONI_POSTGRESQL_BIN_DIR="$(postgres_bin "$1")" \
    "$(patroni_root)/bin/patroni" "$RUN/$1/patroni.yml"
}

patroni_ready() { postgres_ready "$1"; }
patroni_after_start() { [ -e "$(data "$1")/postgres/standby.signal" ] || postgres_after_start "$1"; }
