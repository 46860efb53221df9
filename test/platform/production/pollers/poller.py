"""A poller for a Postgres outbox with a published_at column. It wraps each payload in an object."""

import json
import os
import signal
import threading

import psycopg
from confluent_kafka import KafkaError, Message, Producer

SELECT = """SELECT id, aggregate_type, aggregate_id, event_type, payload FROM outbox
            WHERE published_at IS NULL AND retry_count < 5
            ORDER BY id LIMIT 500 FOR UPDATE SKIP LOCKED"""


def require_delivery(error: KafkaError | None, _: Message) -> None:
    if error is not None:
        raise RuntimeError(error)


def poll(db: psycopg.Connection, producer: Producer) -> None:
    with db.transaction():
        rows = db.execute(SELECT).fetchall()
        for _, kind, key, event_type, payload in rows:
            value = {"aggregate_type": kind, "aggregate_id": key, "payload": payload}
            producer.produce(
                event_type, json.dumps(value), key, on_delivery=require_delivery
            )
        producer.flush()
        ids = [row[0] for row in rows]
        db.execute("UPDATE outbox SET published_at = now() WHERE id = ANY(%s)", [ids])


def main() -> None:
    stopping = threading.Event()
    signal.signal(signal.SIGTERM, lambda *_: stopping.set())
    producer = Producer(
        {"bootstrap.servers": os.environ["BROKERS"], "enable.idempotence": True}
    )
    with psycopg.connect(os.environ["DATABASE"], autocommit=True) as db:
        while not stopping.wait(0.1):
            poll(db, producer)


main()
