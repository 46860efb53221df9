# Sourced by ctl: a Group Replication group and a Galera cluster, three nodes each. Node 1 bootstraps; start it first.

# The MYSQL communication stack uses the server's own port. The default stack would listen on every interface.
group_configure() { # NAME
  cat >>"$RUN/$1/my.cnf" <<CNF
performance_schema = ON
report_host = 127.0.0.1
plugin_load_add = group_replication.so
group_replication_group_name = 0b0c0d00-0000-4000-8000-000000000001
group_replication_start_on_boot = OFF
group_replication_communication_stack = MYSQL
group_replication_recovery_get_public_key = ON
group_replication_local_address = 127.0.0.1:$(port "$1")
group_replication_group_seeds = 127.0.0.1:$(port mysql-group1),127.0.0.1:$(port mysql-group2),127.0.0.1:$(port mysql-group3)
CNF
}

group_online() { # NAME
  [ "$(mysql_client "$1" -BNe 'SELECT member_state FROM performance_schema.replication_group_members WHERE member_id = @@server_uuid' 2>/dev/null)" = ONLINE ]
}

group_join() { # NAME
  ! group_online "$1" || return 0
  local bootstrap=OFF
  [ "$1" != mysql-group1 ] || group_online mysql-group2 || group_online mysql-group3 || bootstrap=ON
  mysql_client "$1" -e "CHANGE REPLICATION SOURCE TO SOURCE_USER = 'root' FOR CHANNEL 'group_replication_recovery';
    SET GLOBAL group_replication_bootstrap_group = $bootstrap; START GROUP_REPLICATION; SET GLOBAL group_replication_bootstrap_group = OFF"
  await "$1" group_online "$1"
}

# Node 3 has the server's default, log_slave_updates=OFF.
galera_configure() { # NAME
  local group=$(($(port "$1") + 10)) transfer=$(($(port "$1") + 20)) seed= updates=ON
  [ "$1" = mariadb-galera1 ] || seed=127.0.0.1:$(($(port mariadb-galera1) + 10))
  [ "$1" != mariadb-galera3 ] || updates=OFF
  install -m 755 "$here/mysql/wsrep_sst_local" "$RUN/$1/"
  export PATH=$RUN/$1:$PATH GALERA_TRANSFER=$RUN/mariadb-galera1/transfer
  cat >>"$RUN/$1/my.cnf" <<CNF
gtid_strict_mode = OFF
log_slave_updates = $updates
innodb_autoinc_lock_mode = 2
innodb_log_file_size = 16M
wsrep_on = ON
wsrep_provider = $(mysql_root "$1")/usr/lib/galera/libgalera_smm.so
wsrep_cluster_address = gcomm://$seed
wsrep_node_name = $1
wsrep_node_address = 127.0.0.1:$group
wsrep_sst_method = local
wsrep_provider_options = "gmcast.listen_addr=tcp://127.0.0.1:$group;ist.recv_addr=127.0.0.1:$transfer;gcache.size=16M;evs.suspect_timeout=PT15S;evs.inactive_timeout=PT30S"
CNF
}

galera_synced() { mysql_client "$1" -BNe "SHOW STATUS LIKE 'wsrep_local_state_comment'" | grep -q Synced; }
