import pytest
from sqlalchemy import event
from sqlalchemy.orm import Session

from database import engine
from events import event_type, wait_for
from models import Base, Order, Outbox
from orders import place_order, record


def test_rolled_back():
    with Session(engine) as session:
        record(session, place_order(session), event_type("RolledBack"))
        session.flush()


@pytest.mark.parametrize("name", ["First", "Second"])
def test_committed(name):
    with Session(engine) as session, session.begin():
        record(session, place_order(session), event_type(name))
    wait_for(name)


class Shipment(Base):
    """A flush writes unrelated classes by name, so this one follows Outbox."""

    __module__ = Outbox.__module__
    __table__ = Order.__table__


def add_without_flush(session, shipment, name):
    session.add(
        Outbox(aggregate_type="a", aggregate_id="1", event_type=name, payload={})
    )


@pytest.mark.parametrize(
    ("add_event", "order"),
    [(record, ["UPDATE", "INSERT"]), (add_without_flush, ["INSERT", "UPDATE"])],
)
def test_order_of_a_flush(add_event, order):
    with Session(engine) as session:
        shipment = Shipment(status="packed")
        session.add(shipment)
        session.flush()

        verbs = []

        @event.listens_for(session.connection(), "before_cursor_execute")
        def note(connection, cursor, statement, *_):
            verbs.append(statement.split()[0])

        shipment.status = "sent"
        add_event(session, shipment, "ShipmentSent")
        session.flush()
        assert verbs == order
