# Sourced by ctl: packages of any Debian suite, unpacked with their libraries into a private directory. Programs run through
# that directory's dynamic loader, so its C library may be newer than the machine's. Nothing is installed, and root is not needed.

# debian_fetch ROOT SUITE SERIES PACKAGE...: the first PACKAGE must be of the release series SERIES, or a prerelease of it.
# The mirror is OUTBOXD_TEST_DEBIAN_MIRROR, or the one that the machine's own apt uses.
debian_fetch() {
  local root=$1 suite=$2 series=$3 name=$4 apt=$1/apt version deb; shift 3
  command -v apt-get >/dev/null && command -v dpkg-deb >/dev/null || fail "$name: apt-get and dpkg-deb are required to download it from Debian"
  debian_apt "$name" "$apt" "$suite"
  version=$(apt-cache -c "$apt/apt.conf" show --no-all-versions "$1" 2>/dev/null | sed -n 's/^Version: \([0-9]*:\)\{0,1\}//p')
  [[ $version == "$series"[.~]* ]] || fail "$name: Debian $suite offers version ${version:-none}, and the tests need $series"
  say "fetching $name $version"
  apt-get -c "$apt/apt.conf" -qq -y --download-only install "$@" >"$apt/log" 2>&1 9>&- ||
    { tail -n 5 "$apt/log" >&2; fail "$name: apt-get could not fetch $* from Debian $suite"; }
  mkdir -p "$root"/usr/{bin,sbin,lib,lib64}
  ln -s usr/bin usr/sbin usr/lib usr/lib64 "$root/"
  for deb in "$apt"/archives/*.deb; do
    dpkg-deb --fsys-tarfile "$deb" | tar -x -C "$root" --keep-directory-symlink --no-same-owner --no-same-permissions \
      --exclude='./usr/share/doc/*' --exclude='./usr/share/man/*' --exclude='./usr/share/locale/*'
  done
  rm -rf "$apt"
}

# debian_apt NAME DIRECTORY SUITE: configures an apt that uses only SUITE and writes only to DIRECTORY. The machine's
# proxy and authentication settings apply. Its hooks are disabled, because they would modify the system.
debian_apt() {
  local name=$1 apt=$2 suite=$3 uris codename mirror keyring=/usr/share/keyrings/debian-archive-keyring.gpg
  # shellcheck source=/dev/null
  codename=$(. /etc/os-release && echo "${VERSION_CODENAME:-}")
  uris=$(apt-get update --print-uris 2>/dev/null) || true
  mirror=${OUTBOXD_TEST_DEBIAN_MIRROR:-$(sed -n "s|^'\(.*\)/dists/$codename/main/.*|\1|p" <<<"$uris" | sort -u | head -n 1)}
  [ -n "$mirror" ] || fail "$name: apt has no Debian mirror configured; set OUTBOXD_TEST_DEBIAN_MIRROR"
  mkdir -p "$apt"/{lists,archives}/partial "$apt/empty"
  : >"$apt/status"
  [ -f "$keyring" ] && keyring="[signed-by=$keyring] " || keyring=
  echo "deb $keyring$mirror $suite main" >"$apt/sources.list"
  [ "$suite" != experimental ] || echo "deb $keyring$mirror sid main" >>"$apt/sources.list" # it only adds to sid
  cat >"$apt/apt.conf" <<CONF
#clear APT::Update;
#clear DPkg;
APT::Architecture "$(dpkg --print-architecture)";
APT::Install-Recommends "false";
APT::Sandbox::User "$(id -un)";
Acquire::IndexTargets::deb::DEP-11::DefaultEnabled "false";
Acquire::Languages "none";
Acquire::Retries "3";
Debug::NoLocking "true";
Dir::Etc::SourceList "$apt/sources.list";
Dir::Etc::SourceParts "$apt/empty";
Dir::Etc::Preferences "/dev/null";
Dir::Etc::PreferencesParts "$apt/empty";
Dir::State "$apt";
Dir::State::Lists "$apt/lists";
Dir::State::Status "$apt/status";
Dir::Cache "$apt";
Dir::Cache::Archives "$apt/archives";
CONF
  apt-get -c "$apt/apt.conf" -qq update >"$apt/log" 2>&1 9>&- ||
    { tail -n 5 "$apt/log" >&2; fail "$name: apt-get could not read the list of Debian $suite; on another distribution, install debian-archive-keyring and set OUTBOXD_TEST_DEBIAN_MIRROR"; }
}

# debian_programs ROOT PATH...: creates the wrapper ROOT/run/PROGRAM, which starts PATH through ROOT's loader.
debian_programs() {
  local root=$1 path; shift
  mkdir -p "$root/run"
  for path; do
    cat >"$root/run/${path##*/}" <<'SH'
#!/bin/sh
root=$(cd "${0%/*}/.." && pwd) || exit
SH
    cat >>"$root/run/${path##*/}" <<SH
set -- "\$root/$path" "\$@"
for loader in "\$root"/usr/lib/*-linux-gnu*/ld-linux*.so.*; do
  exec "\$loader" --inhibit-cache --library-path "\${loader%/*}" --argv0 "\$1" "\$@"
done
SH
    chmod 755 "$root/run/${path##*/}"
  done
}
