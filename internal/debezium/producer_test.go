package debezium

import (
	"strings"
	"testing"
)

const plainWorker = "bootstrap.servers=kafka:9092\nkey.converter=StringConverter\nvalue.converter=StringConverter\n"

func TestImportKeepsTheConnectorsCodec(t *testing.T) {
	t.Parallel()
	const option = "producer.override.compression.type"
	const gzipWorker = plainWorker + "producer.compression.type=gzip\n"
	runAll(t, map[string]conversion{
		"default":        {worker: plainWorker, want: []string{"OUTBOXD_KAFKA_COMPRESSION=none"}},
		"unknown worker": {want: []string{"OUTBOXD_KAFKA_COMPRESSION=none"}, warns: reasons{"worker producer.*": "compression.type"}},
		"worker":         {worker: gzipWorker, want: []string{"OUTBOXD_KAFKA_COMPRESSION=gzip"}},
		"override":       {worker: gzipWorker, options: options{option: "lz4"}, want: []string{"OUTBOXD_KAFKA_COMPRESSION=lz4"}},
		// Without the prefix, the option applies only to the worker's internal topics.
		"internal topics": {worker: plainWorker + "compression.type=zstd\n", want: []string{"OUTBOXD_KAFKA_COMPRESSION=none"}},
	})
}

func TestImportKeepsTheClientID(t *testing.T) {
	t.Parallel()
	const option, variable = "producer.override.client.id", "OUTBOXD_KAFKA_CLIENT_ID"
	const namedWorker = plainWorker + "producer.client.id=connect\n"
	runAll(t, map[string]conversion{
		"default":     {worker: plainWorker, want: []string{"-" + variable}, warns: reasons{option: variable}},
		"worker":      {worker: namedWorker, want: []string{variable + "=connect"}},
		"override":    {worker: namedWorker, options: options{option: "orders"}, want: []string{variable + "=orders"}},
		"placeholder": {options: options{option: "${env:POD}"}, want: []string{"-" + variable}, warns: reasons{option: variable}},
		// Without the prefix, the option applies only to the worker's own clients.
		"the worker's own": {worker: plainWorker + "client.id=worker\n", want: []string{"-" + variable}},
	})
}

func TestImportNotesHowTheProducerDiffers(t *testing.T) {
	t.Parallel()
	runAll(t, map[string]conversion{
		"defaults": {worker: plainWorker, warns: reasons{
			"producer.override.client.id":          "quota",
			"producer.override.enable.idempotence": "IdempotentWrite",
			"producer.override.max.block.ms":       "OUTBOXD_REJECT_AFTER",
		}},
		"weaker acks":       {worker: plainWorker + "producer.acks=1\n", warns: reasons{"worker producer.acks": "min.insync.replicas"}},
		"transactional id":  {options: options{"exactly.once.support": "required"}, warns: reasons{"transactional.id": "OUTBOXD_NAME"}},
		"compression level": {options: options{"producer.override.compression.zstd.level": "9"}, warns: reasons{"producer.override.compression.zstd.level": "level"}},
	})
}

func TestImportDoesNotWarnOfProducerOptionsThatAgree(t *testing.T) {
	t.Parallel()
	i := conversion{worker: plainWorker + "producer.acks=-1\nproducer.enable.idempotence=true\nproducer.client.id=outboxd\n"}.run(t)
	for _, n := range i.Warnings {
		if hasAnyPrefix(n.Option, "worker transactional.id") {
			t.Errorf("unexpected warning %q", n)
		}
	}
}

func TestTracingInterceptorKeepsTheTrace(t *testing.T) {
	t.Parallel()
	const (
		option   = "worker producer.interceptor.classes"
		worker   = plainWorker + "producer.interceptor.classes="
		debezium = "io.debezium.tracing.DebeziumTracingProducerInterceptor"
	)
	traced := []string{"OUTBOXD_HEADERS=debezium-context,traceparent,id"}
	runAll(t, map[string]conversion{
		"Debezium's":      {worker: worker + debezium, want: traced, warns: reasons{option: "--set 'producer.interceptor.classes='"}},
		"OpenTelemetry's": {worker: worker + "io.opentelemetry.instrumentation.kafkaclients.v2_6.TracingProducerInterceptor", want: traced},
		"the connector's": {options: options{"producer.override.interceptor.classes": debezium}, want: traced},
		"removed":         {worker: worker + debezium, set: []string{"producer.interceptor.classes="}, want: []string{"OUTBOXD_HEADERS=debezium-context,id"}},
		"beside another":  {worker: worker + debezium + ", a.TracingProducerInterceptor", refuses: reasons{option: "runs a.Tracing"}},
	})
}

func TestWorkerInStrimziImage(t *testing.T) {
	t.Parallel()
	const (
		brokers    = "KAFKA_CONNECT_BOOTSTRAP_SERVERS=k:9092"
		properties = "producer.compression.type=gzip\n        key.converter=StringConverter\n"
		service    = "services:\n  connect:\n    environment:\n"
		list       = service + "      - " + brokers + "\n      - |\n        KAFKA_CONNECT_CONFIGURATION=\n        " + properties
	)
	read := []string{"OUTBOXD_KAFKA_BROKERS=k:9092", "OUTBOXD_KAFKA_COMPRESSION=gzip"}
	for name, c := range map[string]conversion{
		"list":       {worker: list, want: read},
		"mapping":    {worker: service + "      KAFKA_CONNECT_BOOTSTRAP_SERVERS: k:9092\n      KAFKA_CONNECT_CONFIGURATION: |\n        " + properties, want: read},
		"docker run": {worker: "docker run -e " + brokers + " -e 'KAFKA_CONNECT_CONFIGURATION=" + properties + "' strimzi/kafka", want: read},
		"env file":   {worker: brokers + "\nKAFKA_CONNECT_CONFIGURATION=" + properties, want: read},
		"TLS":        {worker: list + "      - KAFKA_CONNECT_TLS=true", want: []string{"OUTBOXD_KAFKA_TLS=on"}},
		"SASL": {
			worker: list + "      - KAFKA_CONNECT_SASL_MECHANISM=scram-sha-512",
			want:   []string{"OUTBOXD_KAFKA_SASL_MECHANISM=SCRAM-SHA-512", "-OUTBOXD_KAFKA_TLS"},
		},
		"no brokers": {worker: properties, warns: reasons{"producer.override.security.protocol": "without TLS or SASL"}},
	} {
		t.Run(name, func(t *testing.T) {
			for _, n := range c.run(t).Warnings {
				if strings.Contains(n.Reason, "--worker-config") {
					t.Errorf("%s asks for the file that was passed: %s", n.Option, n.Reason)
				}
			}
		})
	}
}
