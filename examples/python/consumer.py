"""Adds one statement line for each deposit, however often its event is delivered."""

import json
import os
from contextlib import closing

import psycopg
from confluent_kafka import Consumer, KafkaException, Message


def handle(db: psycopg.Connection, message: Message) -> None:
    """Commits the event's id and its effect together, unless the inbox has the id."""
    header = dict(message.headers() or []).get("id")
    if not isinstance(header, bytes):
        raise KeyError("the record has no id header")
    event_id = header.decode()
    event = json.loads(message.value() or b"")
    with db.transaction():
        inserted = db.execute(
            "INSERT INTO inbox (event_id) VALUES (%s) ON CONFLICT DO NOTHING",
            (event_id,),
        )
        if inserted.rowcount == 0:
            print(f"skipped duplicate {event_id}")
            return
        db.execute(
            "INSERT INTO statement_lines (account, amount, balance)"
            " VALUES (%(account)s, %(amount)s, %(balance)s)",
            event,
        )


def security() -> dict[str, str]:
    """Returns the settings for TLS and SCRAM, or none if KAFKA_USERNAME is not set."""
    if not os.environ.get("KAFKA_USERNAME"):
        return {}
    return {
        "security.protocol": "SASL_SSL",
        "ssl.ca.location": os.environ["KAFKA_CA_FILE"],
        "sasl.mechanism": "SCRAM-SHA-512",
        "sasl.username": os.environ["KAFKA_USERNAME"],
        "sasl.password": os.environ["KAFKA_PASSWORD"],
    }


def main() -> None:
    settings = {
        "bootstrap.servers": os.environ["KAFKA_BROKERS"],
        "group.id": os.environ["KAFKA_GROUP"],
        "group.instance.id": os.environ["KAFKA_INSTANCE"],
        "isolation.level": "read_committed",
        "auto.offset.reset": "earliest",
        "enable.auto.commit": "false",
        **security(),
    }
    with (
        psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db,
        closing(Consumer(settings)) as consumer,
    ):
        consumer.subscribe([os.environ["KAFKA_TOPIC"]])
        while True:
            message = consumer.poll(1.0)
            if message is None:
                continue
            if message.error():
                raise KafkaException(message.error())
            handle(db, message)
            # Commit the offset last. After a crash the event arrives again,
            # and the inbox skips it.
            consumer.commit(message=message, asynchronous=False)


if __name__ == "__main__":
    main()
