package debezium

import "strings"

const jsonConverter = "org.apache.kafka.connect.json.JsonConverter"

// importConverters imports the key, value and header formats, and returns the value format.
func (i *Import) importConverters() (value string) {
	raw := map[string]string{"StringConverter": "raw", "BinaryDataConverter": "raw", "ByteArrayConverter": "raw", "ByteBufferConverter": "raw"}
	i.importConverter("key.converter", "KEY_FORMAT", raw)
	// StringConverter prints non-text headers much like SimpleHeaderConverter, Connect's default.
	i.importConverter("header.converter", "HEADER_FORMAT", map[string]string{"SimpleHeaderConverter": "connect", "StringConverter": "connect", "": "connect"})
	return i.importConverter("value.converter", "PAYLOAD_FORMAT", raw)
}

func (i *Import) importConverter(option, setting string, formats map[string]string) (format string) {
	class := simpleClassName(i.take(option, ""))
	schemas := i.takeBool(option+".schemas.enable", true)
	format, known := formats[class]
	switch {
	case known:
	case class == "JsonConverter" && schemas:
		format = "connect-json-schema"
	case class == "JsonConverter":
		format = "connect-json"
	case class == "":
		i.reject(option, "is inherited from the worker: copy it and "+option+".schemas.enable from the worker's configuration into this file")
	case class == "CloudEventsConverter":
		i.reject(option, "writes Debezium-specific CloudEvents: use OUTBOXD_PAYLOAD_FORMAT=cloudevents or cloudevents-json instead")
	case option == "value.converter":
		i.reject(option, class+" is not supported: have the application serialize the payload into a binary column, which is published unchanged")
	default:
		i.reject(option, class+" is not supported")
	}
	if format == "" {
		i.markUsed(option + ".")
	}
	for o := range i.options {
		if strings.HasPrefix(o, option+".delegate.") {
			i.ignore(o, "applies to heartbeats, which outboxd does not publish")
		}
	}
	i.set(setting, format)
	return format
}
