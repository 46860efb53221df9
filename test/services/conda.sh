# Sourced by ctl: packages from conda-forge, for server versions that Debian does not have.

# conda_fetch NAME ROOT SPEC...: installs into ROOT/usr, with the programs in ROOT/run, as debian.sh does.
conda_fetch() {
  local name=$1 root=$2; shift 2
  command -v micromamba >/dev/null || fail "$name: install micromamba; this server comes from conda-forge"
  say "$name: fetching $*"
  micromamba create -y -q -p "$root/usr" --override-channels -c conda-forge --always-copy "$@" >"$root/log" 2>&1 9>&- ||
    { tail -n 5 "$root/log" >&2; fail "$name: micromamba could not fetch $* from conda-forge"; }
  ln -s usr/bin "$root/run"
}
