"""Prints a topic's first records. See ../clients_test.go for the arguments."""

import asyncio
import sys
from collections.abc import Iterable
from itertools import islice
from typing import Any

import aiokafka
import confluent_kafka
import kafka


def show(
    key: bytes | None, headers: Iterable[tuple[str, Any]], value: bytes | None
) -> None:
    fields = [key or b"", dict(headers)["id"], value or b""]
    print(b"\t".join(fields).decode())


def with_confluent_kafka(broker: str, topic: str, group: str, count: int) -> None:
    consumer = confluent_kafka.Consumer(
        {
            "bootstrap.servers": broker,
            "group.id": group,
            "auto.offset.reset": "earliest",
        }
    )
    consumer.subscribe([topic])
    for message in consumer.consume(count):
        if message.error():
            raise confluent_kafka.KafkaException(message.error())
        show(message.key(), dict(message.headers() or []).items(), message.value())
    consumer.close()


def with_kafka_python(broker: str, topic: str, group: str, count: int) -> None:
    consumer = kafka.KafkaConsumer(
        topic, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest"
    )
    for record in islice(consumer, count):
        show(record.key, record.headers, record.value)
    consumer.close()


async def with_aiokafka(broker: str, topic: str, group: str, count: int) -> None:
    async with aiokafka.AIOKafkaConsumer(
        topic, bootstrap_servers=broker, group_id=group, auto_offset_reset="earliest"
    ) as consumer:
        for _ in range(count):
            record = await consumer.getone()
            show(record.key, record.headers, record.value)


def main() -> None:
    client, broker, topic, group, count = sys.argv[1:]
    match client:
        case "confluent-kafka":
            with_confluent_kafka(broker, topic, group, int(count))
        case "kafka-python":
            with_kafka_python(broker, topic, group, int(count))
        case "aiokafka":
            asyncio.run(with_aiokafka(broker, topic, group, int(count)))
        case _:
            sys.exit(f"unknown client {client}")


if __name__ == "__main__":
    main()
