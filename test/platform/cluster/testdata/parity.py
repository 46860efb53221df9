"""Usage: parity.py BROKERS KEYS TOPIC...: produces each length-prefixed key in the file KEYS with librdkafka."""

import sys

from confluent_kafka import Producer


def main(brokers: str, path: str, *topics: str) -> None:
    default = Producer({"bootstrap.servers": brokers})
    # The default partitioner picks a random partition for the empty key.
    consistent = Producer({"bootstrap.servers": brokers, "partitioner": "consistent", "sticky.partitioning.linger.ms": 0})
    with open(path, "rb") as keys:
        while length := keys.read(4):
            key = keys.read(int.from_bytes(length, "big"))
            for topic in topics:
                (default if key else consistent).produce(topic, key=key, value=b"")
    default.flush()
    consistent.flush()


if __name__ == "__main__":
    main(*sys.argv[1:])
