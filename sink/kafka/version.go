package kafka

import (
	"fmt"
	"slices"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/internal/kafkaconn"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
)

// requiredAPIs lists, for each request that the sink needs, the oldest version
// with the necessary features and the newest that the client supports.
var requiredAPIs = [...]struct {
	key            int16
	name           string
	oldest, newest int16
}{
	{0, "Produce", kafkaconn.MinProduceVersion, producer.ProduceVersion},
	{3, "Metadata", 4, 11}, // 4: lookups that do not create the topic
	{22, "InitProducerId", 0, 4},
}

// zstdProduceVersion is the first version of Produce that accepts zstd.
const zstdProduceVersion = 7

// Brokers do not report their release, only the highest metadata.version that they
// support. These are its values for the oldest and newest tested releases.
const (
	metadataVersionKafka39 = 21
	metadataVersionKafka44 = 33
)

// brokerVersion returns the highest metadata.version that the broker supports, or 0 if it reports
// none, as ZooKeeper-based brokers and other implementations do. It returns a *fault.Error if
// the broker lacks a required API.
func brokerVersion(b *sarama.Broker, codec sarama.CompressionCodec) (int16, error) {
	response, err := b.ApiVersions(&sarama.ApiVersionsRequest{Version: 3, ClientSoftwareName: kafkaconn.ClientID, ClientSoftwareVersion: "0"})
	if err != nil || response.ErrorCode == int16(sarama.ErrUnsupportedVersion) { // before Kafka 2.4
		response, err = b.ApiVersions(&sarama.ApiVersionsRequest{})
	}
	if err == nil {
		err = kafkaconn.CodeError(sarama.KError(response.ErrorCode))
	}
	if err != nil {
		return 0, fmt.Errorf("request API versions: %w", err)
	}
	if err := checkAPIs(response.ApiKeys, codec); err != nil {
		return 0, err
	}
	for _, feature := range response.SupportedFeatures {
		if feature.Name == "metadata.version" {
			return feature.MaxVersion, nil
		}
	}
	return 0, nil
}

func checkAPIs(supported []sarama.ApiVersionsResponseKey, codec sarama.CompressionCodec) error {
	for _, api := range requiredAPIs {
		if api.name == "Produce" && codec == sarama.CompressionZSTD {
			api.oldest = zstdProduceVersion
		}
		versions := "none"
		if i := slices.IndexFunc(supported, func(k sarama.ApiVersionsResponseKey) bool { return k.ApiKey == api.key }); i >= 0 {
			if supported[i].MaxVersion >= api.oldest && supported[i].MinVersion <= api.newest {
				continue
			}
			versions = fmt.Sprintf("%d to %d", supported[i].MinVersion, supported[i].MaxVersion)
		}
		return fault.Config(fault.CodeServerSetting, "Use Kafka 2.1 or later; outboxd is tested with 3.9 to 4.4.", nil,
			"outboxd needs the %s API in a version from %d to %d, but the broker supports %s", api.name, api.oldest, api.newest, versions)
	}
	return nil
}

func untested(metadataVersion int16) bool {
	return metadataVersion != 0 && (metadataVersion < metadataVersionKafka39 || metadataVersion > metadataVersionKafka44)
}

// validateBroker rejects a broker that lacks a required API, and warns about an untested version.
func validateBroker(b *sarama.Broker, codec sarama.CompressionCodec, log *zap.Logger) error {
	version, err := brokerVersion(b, codec)
	if untested(version) {
		log.Warn("outboxd is not tested with this version of Kafka, only with 3.9 to 4.4", zap.Int16("metadata.version", version))
	}
	return err
}

func checkVersion(b *sarama.Broker, codec sarama.CompressionCodec) preflight.Result {
	r := preflight.Result{ID: "kafka.version", Status: preflight.OK}
	switch version, err := brokerVersion(b, codec); {
	case err != nil:
		return preflight.Failed(r.ID, err)
	case version == 0:
		r.Found = "the brokers report no metadata.version; they have the APIs that outboxd needs"
	case untested(version):
		r.Status, r.Found = preflight.Warn, fmt.Sprintf("metadata.version up to %d: not one of Kafka 3.9 to 4.4", version)
		r.Fix = []string{"outboxd is tested with Kafka 3.9 to 4.4. Your brokers have the APIs it needs; test this version before relying on it."}
	default:
		r.Found = fmt.Sprintf("metadata.version up to %d: Kafka 3.9 to 4.4", version)
	}
	return r
}
