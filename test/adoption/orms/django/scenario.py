import os
import sys

import django
from django.db import transaction

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
django.setup()


def main(command: str) -> None:
    from shop.models import Outbox
    from shop.orders import pay_order, place_order

    def fill() -> Outbox:
        event: Outbox = Outbox.objects.create(
            aggregate_type="order", aggregate_id="1", event_type="Noted", payload={}
        )
        event.payload = {"event": event.pk}
        event.save()
        return event

    if command == "fill":
        with transaction.atomic():
            event = fill()
            with transaction.atomic():
                event.payload = {"event": 0}
                event.save()
                transaction.set_rollback(True)
        with transaction.atomic(), transaction.atomic():  # a savepoint
            fill()
        with transaction.atomic(), transaction.atomic(savepoint=False):
            fill()
        return
    if command == "pay":
        pay_order(1)
        return
    with transaction.atomic():
        place_order()
        with transaction.atomic():
            place_order()
            transaction.set_rollback(True)
    with transaction.atomic():
        place_order()
        transaction.set_rollback(True)


main(sys.argv[1])
