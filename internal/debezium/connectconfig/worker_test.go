package connectconfig

import (
	"strings"
	"testing"
)

var workers = []struct {
	name, file string
	want       options
	notes      int
}{
	{"properties", "bootstrap.servers=k:9092\nkey.converter=String", options{"bootstrap.servers": "k:9092", "key.converter": "String", "value.converter": ""}, 0},
	{"Confluent env file", "CONNECT_KEY_CONVERTER=String\nCONNECT_A__B___C=d", options{"key.converter": "String", "a_b-c": "d", "value.converter": ""}, 0},
	{"worker in ksqlDB", "KSQL_BOOTSTRAP_SERVERS=other:9092\nKSQL_CONNECT_KEY_CONVERTER=String", options{"key.converter": "String", "bootstrap.servers": ""}, 0},
	{"docker run", "docker run -e BOOTSTRAP_SERVERS=k:9092 -e OFFSET_STORAGE_TOPIC=o debezium/connect", options{"offset.storage.topic": "o", "key.converter": jsonConverter}, 0},
	{"Debezium image", `services:
  ui:
    environment: {BOOTSTRAP_SERVERS: "k:9092"}
  connect:
    image: quay.io/debezium/connect:3.0
    environment:
      BOOTSTRAP_SERVERS: ${KAFKA:-k:9092}
      KEY_CONVERTER: String
      CONNECT_VALUE_CONVERTER: Overwritten
      KEY_CONVERTER_SCHEMAS_ENABLE: false
      CONNECT_VALUE_CONVERTER_SCHEMAS_ENABLE: false
`, options{
		"bootstrap.servers": "${KAFKA:-k:9092}", "key.converter": "String", "value.converter": jsonConverter,
		"key.converter.schemas.enable": "", "value.converter.schemas.enable": "false",
	}, 2},
	{"defaults that another file may override", `services:
  connect:
    image: debezium/connect
    env_file: connect.env
    environment: [KEY_CONVERTER=String]
`, options{"key.converter": "String", "value.converter": ""}, 1},
	{"Apicurio", "BOOTSTRAP_SERVERS=k:9092\nKEY_CONVERTER=String\nAPICURIO_REGISTRY=r", options{"key.converter": "io.apicurio.registry.utils.converter.AvroConverter"}, 0},
	{"two workers of one cluster", `x-env: &env
  CONNECT_KEY_CONVERTER: String
services:
  a:
    command: |
      echo starting
    environment: {<<: *env, CONNECT_REST_PORT: 1}
  b:
    environment: {<<: *env, CONNECT_REST_PORT: 2}
`, options{"key.converter": "String"}, 0},
	{"Kubernetes container", `kind: Pod
spec:
  containers:
    - env:
        - {name: CONNECT_KEY_CONVERTER, value: String}
        - {name: CONNECT_BOOTSTRAP_SERVERS, valueFrom: {}}
`, options{"key.converter": "String", "bootstrap.servers": "${CONNECT_BOOTSTRAP_SERVERS}"}, 0},
	{"Strimzi", strimziDoc + `---
kind: KafkaConnect
spec:
  bootstrapServers: k:9093
  tls:
    trustedCertificates: [{secretName: ca, certificate: ca.crt}]
  authentication:
    type: scram-sha-512
    username: relay
    passwordSecret: {secretName: relay, password: pw}
  config:
    key.converter: String
`, options{
		"bootstrap.servers": "k:9093", "key.converter": "String", "value.converter": jsonConverter, "offset.storage.topic": "connect-cluster-offsets",
		"producer.security.protocol": "SASL_SSL", "sasl.mechanism": "SCRAM-SHA-512", "ssl.truststore.certificates": "${secret:ca/ca.crt}",
		"producer.sasl.jaas.config": `org.apache.kafka.common.security.scram.ScramLoginModule required username="relay" password="${secret:relay/pw}";`,
	}, 0},
}

func TestReadWorker(t *testing.T) {
	t.Parallel()
	for _, tc := range workers {
		c, err := ReadWorker([]byte(tc.file))
		if err != nil {
			t.Errorf("%s: %v", tc.name, err)
			continue
		}
		for option, want := range tc.want {
			if c.Options[option] != want {
				t.Errorf("%s: %s=%q, want %q", tc.name, option, c.Options[option], want)
			}
		}
		if len(c.Notes) != tc.notes {
			t.Errorf("%s: notes %q", tc.name, c.Notes)
		}
	}
}

func TestReadWorkerRefuses(t *testing.T) {
	t.Parallel()
	for file, want := range map[string]string{
		namedJSON: "no Kafka Connect worker found",
		"services:\n  a:\n    environment: [CONNECT_KEY_CONVERTER=A]\n  b:\n    environment: [CONNECT_KEY_CONVERTER=B]": "2 different workers (a, b)",
	} {
		if _, err := ReadWorker([]byte(file)); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%q: %v", file, err)
		}
	}
}
