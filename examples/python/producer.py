"""Makes random deposits. Each one commits together with its outbox event."""

import os
import random
import time

import psycopg
from psycopg.types.json import Jsonb


def deposit(db: psycopg.Connection, account: str, amount: int) -> None:
    with db.transaction():
        # The UPDATE locks the account until the commit,
        # so its events commit in the order of its changes.
        row = db.execute(
            "UPDATE accounts SET balance = balance + %s WHERE id = %s"
            " RETURNING balance",
            (amount, account),
        ).fetchone()
        if row is None:
            raise LookupError(f"no account {account}")
        db.execute(
            "INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)"
            " VALUES ('account', %s, 'Deposited', %s)",
            (account, Jsonb({"account": account, "amount": amount, "balance": row[0]})),
        )


def main() -> None:
    with psycopg.connect(os.environ["DATABASE_URL"], autocommit=True) as db:
        while True:
            account = random.choice(["alice", "bob", "carol"])
            amount = random.randint(1, 100)
            deposit(db, account, amount)
            print(f"deposited {amount} to {account}")
            time.sleep(0.1)


if __name__ == "__main__":
    main()
