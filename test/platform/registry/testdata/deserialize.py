"""Decodes record values with Confluent's deserializers.

usage: deserialize.py REGISTRY_URL avro|json-schema TOPIC

Reads one hexadecimal value per line, and prints each result as JSON. Values that JSON lacks are
printed as "type:text".
"""

import json
import sys

from confluent_kafka.schema_registry import SchemaRegistryClient
from confluent_kafka.schema_registry.avro import AvroDeserializer
from confluent_kafka.schema_registry.json_schema import JSONDeserializer
from confluent_kafka.serialization import MessageField, SerializationContext


def as_text(value: object) -> str:
    return f"{type(value).__name__}:{value.hex() if isinstance(value, bytes) else value}"


def main(url: str, payload_format: str, topic: str) -> None:
    client = SchemaRegistryClient({"url": url})
    conf = {"subject.name.strategy.type": "TOPIC"}
    if payload_format == "avro":
        deserialize = AvroDeserializer(client, conf=conf)
    else:
        deserialize = JSONDeserializer(None, schema_registry_client=client, conf=conf)
    context = SerializationContext(topic, MessageField.VALUE)
    for line in sys.stdin:
        value = deserialize(bytes.fromhex(line), context)
        print(json.dumps(value, default=as_text, ensure_ascii=False, sort_keys=True, separators=(",", ":")))


if __name__ == "__main__":
    main(*sys.argv[1:])
