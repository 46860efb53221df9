# Sourced by ctl: packages from conda-forge.

# conda_fetch ROOT SPEC...: installs into ROOT/usr, with the programs in ROOT/run, as debian.sh does.
conda_fetch() {
  local root=$1; shift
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
  local root=$CACHE/rattler-$RATTLER_VERSION
  cached "$root" rattler_fetch "$root" &&
    RATTLER_CACHE_DIR=$CACHE/conda/rattler rattler_python "$root" "$here/conda_create.py" "$@"
}

# Without micromamba, use the conda project's rattler library on a Python unpacked from Debian's packages.
RATTLER_VERSION=0.28.0
rattler_fetch() { # ROOT
  debian_fetch "$1" bookworm 3.11 python3.11 python3-pip && debian_programs "$1" usr/bin/python3.11 &&
    rattler_python "$1" -m pip install -q --no-cache-dir --only-binary :all: --target "$1/site" "py-rattler==$RATTLER_VERSION" || exit
}
rattler_python() { PYTHONHOME=$1/usr PYTHONPATH=$1/site:$1/usr/lib/python3/dist-packages "$1/run/python3.11" -s "${@:2}"; }
