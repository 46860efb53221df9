# Sourced by ctl: Apicurio Registry from Maven Central, which serves Confluent's API, and Confluent's Python client.

registry_folder() { echo "$CACHE/apicurio-$(version registry)"; }

registry_fetch() { java_fetch; cached "$(registry_folder)" registry_unpack "$(registry_folder)"; }

registry_unpack() { # FOLDER
  locked "$CACHE/maven.lock" run_maven "$1" "$here/registry/pom.xml" -Dregistry.version="$(version registry)"
  tar -xzf "$1"/libs/*.tar.gz -C "$1" --no-same-owner --no-same-permissions
  rm -r "$1/libs"
}

# The schemas are in memory, so a restart loses them.
registry_start() {
  spawn "$1" "$JAVA_ROOT/usr/lib/jvm/bin/java" -XX:+UseSerialGC -XX:TieredStopAtLevel=1 -XX:-UsePerfData -Xmx256m -Djava.io.tmpdir="$(data "$1")" \
    -Dquarkus.http.host=127.0.0.1 -Dquarkus.http.port="$(port "$1")" -jar "$(registry_folder)/apicurio-registry-app-$(version "$1")-runner.jar"
}

registry_ready() { grep -q 'Listening on: ' "$(log "$1")" && listens "$(port "$1")"; }
registry_after_start() { :; }

# deserializers_tool: prints a directory whose bin/python has the libraries of test/platform/registry.
deserializers_tool() {
  local requirements=$checkout/test/platform/registry/testdata/requirements.txt root
  root=$CACHE/deserializers-$(cat - "$requirements" <<<"$PYTHON_VERSION" | cksum | cut -d' ' -f1)
  cached "$root" deserializers_fetch "$root" "$requirements" >&2
  echo "$root"
}

deserializers_fetch() { # ROOT REQUIREMENTS
  python_venv "$1" "$PYTHON_VERSION"
  "$1/bin/pip" install -q --no-cache-dir --only-binary :all: -r "$2" || fail "pip could not fetch the libraries of test/platform/registry"
}

# avro_tool: prints a directory with a JDK's programs in bin/ and Avro's Java library in libs/.
avro_tool() {
  local program=$checkout/test/contract/avrojava/testdata root
  root=$CACHE/avro-$(cat - "$program/pom.xml" <<<"${JAVA_ROOT##*/}" | cksum | cut -d' ' -f1)
  cached "$root" example_java "$root" "$program" >&2
  echo "$root"
}
