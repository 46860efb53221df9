# Sourced by ctl: the runtimes, libraries and checkers of the programs in examples/ and test/adoption/.

PYTHON_VERSION=3.15.1
MYPY_VERSION=2.5.0
NODE_VERSION=26.10.0
PHP_SERIES=8.2
PHP_PACKAGES=(php-codesniffer librdkafka1)
SYMFONY_PACKAGES=(php-symfony-{doctrine-messenger,serializer,property-access} php-doctrine-dbal)

# example_tool LANGUAGE: prints a directory with the language's programs in bin/ and the example's libraries.
# Its name includes a checksum of the pinned versions, so a change to them is installed again.
example_tool() {
  local example=$checkout/examples/$1 pins root
  case $1 in
  python) pins=$(cat - "$example/requirements.txt" <<<"$PYTHON_VERSION $MYPY_VERSION") ;;
  node) pins=$(cat - "$example"/package{,-lock}.json <<<"$NODE_VERSION") ;;
  java | spring) pins=$(cat - "$example/pom.xml" <<<"${JAVA_ROOT##*/}") ;;
  php) pins="$PHP_SERIES ${PHP_PACKAGES[*]}" ;;
  esac
  root=$CACHE/example-$1-$(cksum <<<"$pins" | cut -d' ' -f1)
  cached "$root" "example_$1" "$root" "$example" >&2
  echo "$root"
}

# framework_tool NAME: like example_tool, for a program in test/adoption/frameworks/.
framework_tool() {
  local program=$checkout/test/adoption/frameworks/$1 pins root install=example_java
  case $1 in
  django) pins=$(cat - "$program/requirements.txt" <<<"$PYTHON_VERSION $MYPY_VERSION") install=example_python ;;
  symfony) pins="$PHP_SERIES ${SYMFONY_PACKAGES[*]}" install=framework_symfony ;;
  *) pins=$(cat - "$program/pom.xml" <<<"${JAVA_ROOT##*/}") ;;
  esac
  root=$CACHE/framework-$1-$(cksum <<<"$pins" | cut -d' ' -f1)
  cached "$root" "$install" "$root" "$program" >&2
  echo "$root"
}

# adoption_tool SUITE NAME: like example_tool, for the programs in test/adoption/SUITE/NAME/.
# python-codecs has the same clients as python, and their optional codecs.
adoption_tool() {
  local language=${2%-codecs} program=$checkout/test/adoption/$1/$2 pins root
  case $language in
  python) pins=$(cat - "$program"/{../python,.}/requirements.txt <<<"$(python_version "$program") $MYPY_VERSION") ;;
  node) pins=$(cat - "$program"/package{,-lock}.json <<<"$NODE_VERSION") ;;
  esac
  root=$CACHE/$1-$2-$(cksum <<<"$pins" | cut -d' ' -f1)
  cached "$root" "example_$language" "$root" "$program" >&2
  echo "$root"
}

# python_version DIRECTORY: a directory has a .python-version if one of its libraries has no build for the usual one.
python_version() { if [ -f "$1/.python-version" ]; then cat "$1/.python-version"; else echo "$PYTHON_VERSION"; fi; }

python_venv() { # ROOT VERSION
  local runtime=$CACHE/python-$2
  cached "$runtime" conda_fetch "$runtime" "python=$2"
  "$runtime/run/python" -m venv "$1"
}

example_python() { # ROOT EXAMPLE
  python_venv "$1" "$(python_version "$2")"
  "$1/bin/pip" install -q --no-cache-dir --only-binary :all: -r "$2/requirements.txt" "mypy==$MYPY_VERSION" ||
    fail "pip could not fetch the libraries of ${2#"$checkout"/}"
}

example_node() { # ROOT EXAMPLE
  local runtime=$CACHE/nodejs-$NODE_VERSION
  cached "$runtime" conda_fetch "$runtime" "nodejs=$NODE_VERSION"
  ln -s "$runtime/usr/bin" "$1/bin"
  cp "$2"/package{,-lock}.json "$1/"
  (cd "$1" && PATH=$1/bin:$PATH npm ci --loglevel error --ignore-scripts --no-audit --no-fund --cache "$CACHE/npm") ||
    fail "npm could not fetch the libraries of ${2#"$checkout"/}"
}

example_java() { # ROOT EXAMPLE
  java_fetch
  ln -s "$JAVA_ROOT/usr/lib/jvm/bin" "$1/bin"
  locked "$CACHE/maven.lock" run_maven "$1" "$2/pom.xml"
}

# example_spring also fetches the plugins of spring-boot:run, and creates ROOT/run/mvn, which works offline.
example_spring() { # ROOT EXAMPLE
  java_fetch
  ln -s "$JAVA_ROOT/usr/lib/jvm/bin" "$1/bin"
  cp "$2/pom.xml" "$1/" # Maven writes beside it
  locked "$CACHE/maven.lock" run_maven "$1" "$1/pom.xml" -Dspring-boot.run.skip spring-boot:run
  mkdir "$1/run"
  printf '#!/usr/bin/env bash\nJAVA_HOME=%q exec %q --offline -Dmaven.repo.local=%q "$@"\n' \
    "$JAVA_ROOT/usr/lib/jvm" "$JAVA_ROOT/usr/bin/mvn" "$CACHE/maven" >"$1/run/mvn"
  chmod 755 "$1/run/mvn"
}

# spring_recipes_tool: prints a directory whose RECIPE/libs has the libraries that a recipe adds to the Spring example.
spring_recipes_tool() {
  local pom=$checkout/test/adoption/spring/recipes/pom.xml root recipe
  root=$CACHE/spring-recipes-$(cksum <"$pom" | cut -d' ' -f1)
  java_fetch >&2
  mkdir -p "$root"
  for recipe in stream tracing testcontainers; do
    cached "$root/$recipe" locked "$CACHE/maven.lock" run_maven "$root/$recipe" "$pom" -P "$recipe" >&2
  done
  echo "$root"
}

# PHP comes from Debian, because conda-forge's build has no MySQL driver. Trixie has no PHP_CodeSniffer.
example_php() { # ROOT
  php_fetch "$1" "${PHP_PACKAGES[@]}"
  printf '#!/usr/bin/env bash\nexec %q %q "$@"\n' "$1/bin/php" "$1/debian/usr/bin/phpcs" >"$1/bin/phpcs"
  chmod 755 "$1/bin/phpcs"
}

framework_symfony() { php_fetch "$1" "${SYMFONY_PACKAGES[@]}"; } # ROOT

# php_fetch ROOT PACKAGE...: creates ROOT/bin/php, with the Debian packages in its include path.
php_fetch() {
  local php=php$PHP_SERIES
  debian_fetch "$1/debian" bookworm "$PHP_SERIES" "$php"-{cli,mysql,xml} "${@:2}"
  debian_programs "$1/debian" "usr/bin/$php"
  {
    echo "extension_dir=\"$(dirname "$1"/debian/usr/lib/php/*/pdo.so)\""
    echo "include_path=\"$1/debian/usr/share/php\""
    printf 'extension=%s\n' pdo mysqlnd pdo_mysql ctype tokenizer xml dom simplexml xmlwriter ffi
  } >"$1/php.ini"
  mkdir "$1/bin"
  printf '#!/usr/bin/env bash\nPHP_INI_SCAN_DIR= exec %q -c %q "$@"\n' "$1/debian/run/$php" "$1/php.ini" >"$1/bin/php"
  chmod 755 "$1/bin/php"
}
