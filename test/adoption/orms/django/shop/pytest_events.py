import pytest

from events import event_type, wait_for
from shop.orders import place_order, record


@pytest.mark.django_db
def test_rolled_back():
    record(place_order(), event_type("RolledBack"))


@pytest.mark.django_db(transaction=True)
@pytest.mark.parametrize("name", ["First", "Second"])
def test_committed(name):
    record(place_order(), event_type(name))
    wait_for(name)
