package connectconfig

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
)

const jsonConverter = "org.apache.kafka.connect.json.JsonConverter"

// debeziumImageOptions are the properties that the debezium/connect image takes from variables without the CONNECT_
// prefix, with their defaults. The image overwrites the prefixed variables with them.
var debeziumImageOptions = []struct{ option, fallback string }{
	{"bootstrap.servers", ""},
	{"group.id", "1"},
	{"config.storage.topic", ""},
	{"offset.storage.topic", ""},
	{"status.storage.topic", ""},
	{"key.converter", jsonConverter},
	{"value.converter", jsonConverter},
}

// confluentName decodes a variable's name as Confluent's images do.
var confluentName = strings.NewReplacer("___", "-", "__", "_", "_", ".")

// A container is a Compose service, a Kubernetes container or an env file.
type container struct {
	name, image string
	env         map[string]string
	incomplete  bool // more variables are in another file
}

// addContainer adds the worker or the Debezium Server that c runs, if any. A worker's properties are derived from the
// variables: CONNECT_KEY_CONVERTER_SCHEMAS_ENABLE=false sets key.converter.schemas.enable, and in the Debezium image
// BOOTSTRAP_SERVERS=kafka:9092 sets bootstrap.servers.
func (r *reader) addContainer(c container) {
	// The variables are read both ways, because it is not known yet which of the two programs c runs.
	serverProperties := map[string]string{}
	worker := &Config{label: c.name, Options: map[string]string{}}
	for name, value := range c.env {
		// ksqlDB's image configures its embedded worker with KSQL_CONNECT_ variables.
		if option, ok := strings.CutPrefix(strings.TrimPrefix(name, "KSQL_"), "CONNECT_"); ok {
			worker.Options[confluentName.Replace(strings.ToLower(option))] = value
		} else if property, ok := serverProperty(name); ok {
			serverProperties[property] = value
		}
	}

	firstAdded := len(r.connectors)
	r.addServer(c.name, serverProperties) // a Debezium Server goes into r.connectors
	if c.incomplete {
		worker.Notes = []string{"the container takes more variables from another file, which was not read"}
		for _, server := range r.connectors[firstAdded:] {
			server.Notes = worker.Notes
		}
	}

	if properties, ok := c.env[strimziProperties]; ok {
		r.strimziText = properties
		r.applyStrimziImage(worker, c.env)
	}
	if c.runsDebeziumImage() {
		applyDebeziumImage(worker, c)
	} else if !isWorker(worker.Options) {
		return
	}
	r.workers = append(r.workers, worker)
}

// runsDebeziumImage recognizes debezium/connect and, by their variables, images built from it.
func (c container) runsDebeziumImage() bool {
	if strings.Contains(c.image, "debezium/connect") {
		return true
	}
	if strings.Contains(c.image, "confluentinc/") || c.env["BOOTSTRAP_SERVERS"] == "" {
		return false
	}
	// Many programs have BOOTSTRAP_SERVERS, so a second variable is needed.
	return cmp.Or(c.env["OFFSET_STORAGE_TOPIC"], c.env["KEY_CONVERTER"], c.env["VALUE_CONVERTER"]) != ""
}

// isWorker reports whether options are a worker's: they name brokers or a converter, but no connector.
func isWorker(options map[string]string) bool {
	if options["connector.class"] != "" {
		return false
	}
	return cmp.Or(options["bootstrap.servers"], options["key.converter"], options["value.converter"]) != ""
}

// applyDebeziumImage changes the worker's options as the image's start script does, and notes the variables
// that have no effect.
func applyDebeziumImage(worker *Config, c container) {
	for _, o := range debeziumImageOptions {
		name := strings.ToUpper(strings.ReplaceAll(o.option, ".", "_"))
		value := c.env[name]
		if value == "" && !c.incomplete { // otherwise the other file may set it
			value = o.fallback
		}
		isConverter := o.fallback == jsonConverter
		if isConverter && c.env["APICURIO_REGISTRY"] != "" {
			value = "io.apicurio.registry.utils.converter.AvroConverter"
		}
		if prefixed := worker.Options[o.option]; prefixed != "" && prefixed != value {
			worker.Notes = append(worker.Notes, fmt.Sprintf("CONNECT_%s has no effect: the Debezium image uses %[1]s or its default", name))
		}
		worker.Options[o.option] = value
		if value == "" {
			delete(worker.Options, o.option)
		}
	}

	for _, name := range slices.Sorted(maps.Keys(c.env)) {
		if strings.HasPrefix(name, "KEY_CONVERTER_") || strings.HasPrefix(name, "VALUE_CONVERTER_") {
			worker.Notes = append(worker.Notes, fmt.Sprintf("%s has no effect: the Debezium image reads only CONNECT_%[1]s", name))
		}
	}
}

// strimziProperties is the variable in which Strimzi's image takes the worker's properties, one on each line.
const strimziProperties = "KAFKA_CONNECT_CONFIGURATION"

// applyStrimziImage adds the options that the image's start script derives from env. The password and the certificates
// are in mounted files.
func (r *reader) applyStrimziImage(worker *Config, env map[string]string) {
	options := worker.Options
	if err := r.parseProperties(env[strimziProperties], options, nil); err != nil {
		worker.Notes = append(worker.Notes, fmt.Sprintf("%s was read only up to %v", strimziProperties, err))
	}
	if brokers := env["KAFKA_CONNECT_BOOTSTRAP_SERVERS"]; brokers != "" {
		options["bootstrap.servers"] = cmp.Or(options["bootstrap.servers"], brokers)
	}
	protocol := "PLAINTEXT"
	if tls := env["KAFKA_CONNECT_TLS"]; tls != "" && tls != "false" {
		protocol = "SSL"
		options["security.protocol"] = protocol
		worker.Notes = append(worker.Notes, "KAFKA_CONNECT_TLS is imported without the worker's certificates: see OUTBOXD_KAFKA_TLS_CA_FILE and OUTBOXD_KAFKA_TLS_CERT_FILE")
	}
	if mechanism := env["KAFKA_CONNECT_SASL_MECHANISM"]; mechanism != "" {
		options["security.protocol"] = "SASL_" + protocol
		options["sasl.mechanism"] = strings.Replace(mechanism, "oauth", "OAUTHBEARER", 1)
	}
}

// addStrimziWorker adds the worker that Strimzi creates from the spec of a KafkaConnect resource.
//
//	spec:
//	  bootstrapServers: kafka:9093
//	  config: {key.converter.schemas.enable: false}
//	  authentication: {type: scram-sha-512, username: app, passwordSecret: {secretName: app, password: password}}
func (r *reader) addStrimziWorker(name string, spec any) error {
	config, configErr := flatten(member(spec, "config")) // after an error, the worker is added with a partial config
	options := map[string]string{
		"key.converter":        jsonConverter,
		"value.converter":      jsonConverter,
		"offset.storage.topic": cmp.Or(textAt(spec, "offsetStorageTopic"), "connect-cluster-offsets"),
	}
	maps.Copy(options, config)
	options["bootstrap.servers"] = textAt(spec, "bootstrapServers")
	for option, value := range r.strimziSecurity(spec) {
		options[option] = value
		options["producer."+option] = value
	}

	worker := &Config{label: name, Options: options}
	if member(spec, "tracing") != nil {
		worker.Notes = []string{"tracing adds a trace header to every record, which outboxd does only from a column: see OUTBOXD_COLUMN_TRACE"}
	}
	r.workers = append(r.workers, worker)
	return configErr
}

// strimziSecurity returns the Kafka client options for the tls and authentication of a KafkaConnect resource.
// A value that is in a Kubernetes secret becomes the variable ${secret:NAME/KEY}.
func (r *reader) strimziSecurity(spec any) map[string]string {
	secret := func(reference any, key string) string {
		entry := cmp.Or(textAt(reference, key), textAt(reference, "pattern"))
		return r.sentinelFor("${secret:" + textAt(reference, "secretName") + "/" + entry + "}")
	}

	options := map[string]string{}
	saslProtocol := "SASL_PLAINTEXT"
	if member(spec, "tls") != nil {
		options["security.protocol"] = "SSL"
		saslProtocol = "SASL_SSL"
	}
	if trusted, _ := member(spec, "tls", "trustedCertificates").([]any); len(trusted) > 0 {
		options["ssl.truststore.type"] = "PEM"
		options["ssl.truststore.certificates"] = secret(trusted[0], "certificate")
	}

	authentication := member(spec, "authentication")
	switch kind := textAt(authentication, "type"); kind {
	case "":
	case "tls":
		pair := member(authentication, "certificateAndKey")
		options["ssl.keystore.type"] = "PEM"
		options["ssl.keystore.certificate.chain"] = secret(pair, "certificate")
		options["ssl.keystore.key"] = secret(pair, "key")
	case "plain", "scram-sha-256", "scram-sha-512":
		module := "scram.ScramLoginModule"
		if kind == "plain" {
			module = "plain.PlainLoginModule"
		}
		options["security.protocol"] = saslProtocol
		options["sasl.mechanism"] = strings.ToUpper(kind)
		options["sasl.jaas.config"] = fmt.Sprintf(
			`org.apache.kafka.common.security.%s required username="%s" password="%s";`,
			module, textAt(authentication, "username"), secret(member(authentication, "passwordSecret"), "password"))
	case "oauth":
		options["security.protocol"] = saslProtocol
		options["sasl.mechanism"] = "OAUTHBEARER"
	default: // custom
		if textAt(authentication, "sasl") == "true" {
			options["security.protocol"] = saslProtocol
		}
		for option := range asObject(member(authentication, "config")) {
			options[option] = textAt(authentication, "config", option)
		}
	}
	return options
}
