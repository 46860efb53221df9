from django.test import TestCase, TransactionTestCase

from events import event_type, wait_for
from shop.models import Outbox
from shop.orders import place_order, record


class RolledBack(TestCase):
    def test_rows_can_be_asserted_on(self):
        record(place_order(), event_type("RolledBack"))
        self.assertEqual(Outbox.objects.count(), 2)


class Committed(TransactionTestCase):
    def publish(self, name):
        self.assertEqual(Outbox.objects.count(), 0)
        record(place_order(), event_type(name))
        wait_for(name)

    def test_first(self):
        self.publish("First")

    def test_second_follows_a_flush(self):
        self.publish("Second")
