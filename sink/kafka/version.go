package kafka

import (
	"fmt"
	"slices"

	"github.com/IBM/sarama"
	"go.uber.org/zap"

	"github.com/outboxd/outboxd/fault"
	"github.com/outboxd/outboxd/preflight"
	"github.com/outboxd/outboxd/sink/kafka/internal/producer"
	"github.com/outboxd/outboxd/sink/kafka/kafkaconn"
)

// requiredAPIs lists, for each request that the sink needs, the oldest version with the necessary features and the
// newest that the client supports.
var requiredAPIs = [...]struct {
	key            int16
	name           string
	oldest, newest int16
}{
	{key: 0, name: "Produce", oldest: kafkaconn.MinProduceVersion, newest: producer.ProduceVersion},
	{key: 3, name: "Metadata", oldest: 4, newest: 11}, // from 4, a lookup need not create the topic
	{key: 22, name: "InitProducerId", oldest: 0, newest: 4},
}

// zstdProduceVersion is the first version of Produce that accepts zstd.
const zstdProduceVersion = 7

const testedVersions = "Kafka 2.8 to 4.4"

// Brokers do not report their release, so the ends of the tested range are recognized by what they added.
const (
	describeClusterAPI     = 60 // since Kafka 2.8
	metadataVersionKafka44 = 33
)

// release is what a broker reveals about its version.
type release struct {
	// metadataVersion is the highest that it supports. ZooKeeper-based brokers and other implementations report none.
	metadataVersion int16
	since28         bool // it has the APIs of Kafka 2.8
}

func (r release) newerThanTested() bool { return r.metadataVersion > metadataVersionKafka44 }

// brokerRelease interprets the result of apiVersions. It returns a *fault.Error if the broker lacks a required API.
func brokerRelease(response *sarama.ApiVersionsResponse, codec sarama.CompressionCodec) (r release, err error) {
	if err := checkAPIs(response.ApiKeys, codec); err != nil {
		return r, err
	}

	for _, feature := range response.SupportedFeatures {
		if feature.Name == "metadata.version" {
			r.metadataVersion = feature.MaxVersion
		}
	}
	r.since28 = slices.ContainsFunc(response.ApiKeys, func(k sarama.ApiVersionsResponseKey) bool {
		return k.ApiKey == describeClusterAPI
	})
	return r, nil
}

// apiVersions requests the broker's APIs and, from Kafka 2.4, its features.
func apiVersions(b *sarama.Broker) (*sarama.ApiVersionsResponse, error) {
	response, err := b.ApiVersions(&sarama.ApiVersionsRequest{
		Version:               3,
		ClientSoftwareName:    kafkaconn.Software,
		ClientSoftwareVersion: "0",
	})
	if err != nil || response.ErrorCode == int16(sarama.ErrUnsupportedVersion) { // before Kafka 2.4
		response, err = b.ApiVersions(&sarama.ApiVersionsRequest{})
	}
	if err != nil {
		return nil, err
	}
	return response, kafkaconn.CodeError(sarama.KError(response.ErrorCode))
}

// checkAPIs returns a *fault.Error for the first of requiredAPIs that the broker supports in no usable version.
func checkAPIs(supported []sarama.ApiVersionsResponseKey, codec sarama.CompressionCodec) error {
	for _, api := range requiredAPIs {
		if api.name == "Produce" && codec == sarama.CompressionZSTD {
			api.oldest = zstdProduceVersion
		}
		versions := "none"
		i := slices.IndexFunc(supported, func(k sarama.ApiVersionsResponseKey) bool { return k.ApiKey == api.key })
		if i >= 0 {
			if supported[i].MaxVersion >= api.oldest && supported[i].MinVersion <= api.newest {
				continue
			}
			versions = fmt.Sprintf("%d to %d", supported[i].MinVersion, supported[i].MaxVersion)
		}
		return fault.Config(fault.CodeServerSetting,
			"Use Kafka 2.1 or later; outboxd is tested with "+testedVersions+".",
			nil, "outboxd needs the %s API in a version from %d to %d, but the broker supports %s",
			api.name, api.oldest, api.newest, versions)
	}
	return nil
}

// validateBroker rejects a broker that lacks a required API, and warns about a version that is newer than the tested
// ones.
func validateBroker(response *sarama.ApiVersionsResponse, codec sarama.CompressionCodec, log *zap.Logger) error {
	version, err := brokerRelease(response, codec)
	if err != nil {
		return err
	}
	if version.newerThanTested() {
		log.Warn("outboxd is not tested with this version of Kafka, only with "+testedVersions,
			zap.Int16("metadata.version", version.metadataVersion))
	}
	return nil
}

func checkVersion(b *sarama.Broker, codec sarama.CompressionCodec) preflight.Result {
	r := preflight.Result{ID: "kafka.version", Status: preflight.StatusOK}
	response, err := apiVersions(b)
	if err != nil {
		return preflight.Failed(r.ID, fmt.Errorf("request API versions: %w", err))
	}
	version, err := brokerRelease(response, codec)
	switch {
	case err != nil:
		return preflight.Failed(r.ID, err)
	case version.newerThanTested():
		r.Status = preflight.StatusWarn
		r.Found = fmt.Sprintf("metadata.version up to %d: newer than %s", version.metadataVersion, testedVersions)
		r.Add(fault.Do("outboxd is tested with %s. Your brokers have the APIs it needs; test this version before relying on it.", testedVersions))
	case version.metadataVersion > 0:
		r.Found = "one of the tested versions, " + testedVersions
	case version.since28:
		r.Found = "the brokers have the APIs of Kafka 2.8 or later"
	default:
		return preflight.Caveat(r.ID, "the brokers have the APIs that outboxd needs, but are not one of the tested versions, "+testedVersions)
	}
	return r
}
