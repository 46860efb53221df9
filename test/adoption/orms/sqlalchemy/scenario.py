import sys

from sqlalchemy.orm import Session

from database import engine
from orders import pay_order, place_order

with Session(engine) as session:
    if sys.argv[1] == "pay":
        with session.begin():
            pay_order(session, 1)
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
