// Makes random deposits. Each one commits together with its outbox event.
import { randomInt } from "node:crypto";
import { setTimeout } from "node:timers/promises";
import { Client } from "pg";

async function deposit(db: Client, account: string, amount: number): Promise<void> {
  await db.query("BEGIN");
  try {
    // The UPDATE locks the account until the commit, so its events commit in the order of its changes.
    const { rows } = await db.query<{ balance: string }>(
      "UPDATE accounts SET balance = balance + $1 WHERE id = $2 RETURNING balance",
      [amount, account],
    );
    if (rows.length === 0) {
      throw new Error(`no account ${account}`);
    }
    await db.query(
      `INSERT INTO outbox (aggregate_type, aggregate_id, event_type, payload)
       VALUES ('account', $1, 'Deposited', $2)`,
      [account, { account, amount, balance: Number(rows[0].balance) }],
    );
    await db.query("COMMIT");
  } catch (error) {
    await db.query("ROLLBACK");
    throw error;
  }
}

const db = new Client({ connectionString: process.env.DATABASE_URL });
await db.connect();
const accounts = ["alice", "bob", "carol"];
while (true) {
  const account = accounts[randomInt(accounts.length)];
  const amount = randomInt(1, 101);
  await deposit(db, account, amount);
  console.log(`deposited ${amount} to ${account}`);
  await setTimeout(100);
}
