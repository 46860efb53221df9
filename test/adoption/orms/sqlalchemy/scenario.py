import sys

from sqlalchemy.orm import Session

from database import engine
from models import Outbox
from orders import pay_order, place_order

with Session(engine) as session:
    if sys.argv[1] == "pay":
        with session.begin():
            pay_order(session, 1)
    elif sys.argv[1] == "fill":
        with session.begin():
            event = Outbox(
                aggregate_type="order", aggregate_id="1", event_type="Noted", payload={}
            )
            session.add(event)
            session.flush()
            event.payload = {"event": event.id}
            savepoint = session.begin_nested()
            event.payload = {"event": 0}
            session.flush()
            savepoint.rollback()
    else:
        with session.begin():
            place_order(session)
            savepoint = session.begin_nested()
            place_order(session)
            session.flush()
            savepoint.rollback()
        place_order(session)
        session.flush()
        session.rollback()
