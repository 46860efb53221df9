import os
import sys

import django
from django.db import transaction

os.environ["DJANGO_SETTINGS_MODULE"] = "settings"
django.setup()


def main(command: str) -> None:
    from shop.orders import pay_order, place_order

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
