// Adds one statement line for each deposit, however often its event is delivered.
import { readFileSync } from "node:fs";
import type { ConnectionOptions, Message } from "@platformatic/kafka";
import { Consumer, FetchIsolationLevels, stringDeserializers } from "@platformatic/kafka";
import { Client } from "pg";

type Deposited = { account: string; amount: number; balance: number };

// Commits the event's id and its effect together, or does nothing if the id is already in the inbox.
async function handle(db: Client, message: Message<string, string, string, string>): Promise<void> {
  const id = message.headers.get("id") ?? fail("the record has no id header");
  const event: Deposited = JSON.parse(message.value);
  await db.query("BEGIN");
  try {
    const inserted = await db.query("INSERT INTO inbox (event_id) VALUES ($1) ON CONFLICT DO NOTHING", [id]);
    if (inserted.rowCount === 0) {
      console.log(`skipped duplicate ${id}`);
    } else {
      await db.query("INSERT INTO statement_lines (account, amount, balance) VALUES ($1, $2, $3)", [
        event.account,
        event.amount,
        event.balance,
      ]);
    }
    await db.query("COMMIT");
  } catch (error) {
    await db.query("ROLLBACK");
    throw error;
  }
}

function fail(message: string): never {
  throw new Error(message);
}

function env(name: string): string {
  return process.env[name] ?? fail(`${name} is not set`);
}

// Returns the options for TLS and SCRAM, or none if KAFKA_USERNAME is not set.
function security(): ConnectionOptions {
  if (!process.env.KAFKA_USERNAME) {
    return {};
  }
  return {
    tls: { ca: readFileSync(env("KAFKA_CA_FILE")) },
    sasl: { mechanism: "SCRAM-SHA-512", username: env("KAFKA_USERNAME"), password: env("KAFKA_PASSWORD") },
  };
}

const db = new Client({ connectionString: env("DATABASE_URL") });
await db.connect();
const consumer = new Consumer({
  clientId: "statements",
  bootstrapBrokers: env("KAFKA_BROKERS").split(","),
  groupId: env("KAFKA_GROUP"),
  groupInstanceId: env("KAFKA_INSTANCE"),
  deserializers: stringDeserializers,
  ...security(),
});
const messages = await consumer.consume({
  topics: [env("KAFKA_TOPIC")],
  isolationLevel: FetchIsolationLevels.READ_COMMITTED,
  mode: "committed",
  fallbackMode: "earliest",
  autocommit: false,
});
for await (const message of messages) {
  await handle(db, message);
  // Commit the offset last. After a crash the event arrives again, and the inbox skips it.
  await message.commit();
}
