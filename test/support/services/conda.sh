# Sourced by ctl: packages from conda-forge.

# conda_fetch ROOT SPEC...: installs into ROOT/usr, with the programs in ROOT/run, as debian.sh does.
conda_fetch() {
  local root=$1; shift
  "$here/requirements" || exit
  say "fetching $*"
  locked "$CACHE/conda.lock" conda_create "$root/usr" "$@" >"$root/log" 2>&1 ||
    { tail -n 10 "$root/log" >&2; fail "could not fetch $* from conda-forge"; }
  ln -s usr/bin "$root/run"
}

conda_create() { # PREFIX SPEC...
  if command -v micromamba >/dev/null; then
    CONDA_PKGS_DIRS=$CACHE/conda/pkgs micromamba create -y -q -r "$CACHE/conda" --override-channels -c conda-forge -p "$@"
    return
  fi
  local root=$CACHE/py-rattler-$RATTLER_VERSION
  cached "$root" rattler_fetch "$root" &&
    RATTLER_CACHE_DIR=$CACHE/conda/rattler PYTHONPATH=$root python3 "$here/conda_create.py" "$@"
}

# Without micromamba, use the conda project's rattler library on the machine's Python.
RATTLER_VERSION=0.30.2
rattler_fetch() { # ROOT
  python3 -m pip install -q --no-cache-dir --only-binary :all: --target "$1" "py-rattler==$RATTLER_VERSION" || exit
}
