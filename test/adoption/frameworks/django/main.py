"""Publishes and consumes messages with django-outbox-pattern. See ../doc.go for the arguments and the output.

The library only has a STOMP client, so RECORDS holds the topic as JSON, and its handler gets a mock connection.
"""

import json
import os
import sys
from typing import Any
from unittest.mock import Mock

import django
from django.conf import settings
from django.core.management import call_command


def produce(orders: list[str]) -> None:
    from django_outbox_pattern.models import Published

    call_command("migrate", verbosity=0)
    for order in orders:
        customer, item = order.split(":", 1)
        message = Published.objects.create(
            destination="/topic/" + os.environ["TOPIC"],
            body={"customer": customer, "item": item},
        )
        report(message)


def consume() -> None:
    from django_outbox_pattern.consumers import Consumer

    def callback(payload: Any) -> None:
        payload.save()
        report(payload)

    consumer = Consumer(Mock(), "", "")
    consumer.callback = callback
    for record in json.loads(os.environ["RECORDS"]):
        consumer.message_handler(record["body"], record["headers"])


def report(message: Any) -> None:
    headers = {k: v for k, v in message.headers.items() if k.startswith("dop-")}
    event = json.dumps([message.body, headers], sort_keys=True)
    print(message.body["customer"], event, sep="\t")


# The PG* variables name the server and the user.
settings.configure(
    INSTALLED_APPS=["django_outbox_pattern"],
    DATABASES={
        "default": {
            "ENGINE": "django.db.backends.postgresql",
            "NAME": os.environ["PGDATABASE"],
        }
    },
)
django.setup()
if sys.argv[1] == "consume":
    consume()
else:
    produce(sys.argv[2:])
