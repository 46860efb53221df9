package debezium

import "testing"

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
