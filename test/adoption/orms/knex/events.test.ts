import { readFileSync } from "node:fs";
import { test } from "node:test";
import { setTimeout } from "node:timers/promises";
import { db } from "./setup.ts";

const eventType = (name: string) => `${name}-${process.env.RUN}`;

function event(name: string) {
  return { aggregate_type: "order", aggregate_id: "1", event_type: eventType(name), payload: "{}" };
}

test("rolled back", async () => {
  const trx = await db.transaction();
  await trx("outbox").insert(event("RolledBack"));
  await trx.rollback();
});

for (const name of ["First", "Second"]) {
  test(name, async () => {
    await db("outbox").insert(event(name));
    // The Go test ends a run that waits for too long.
    while (!readFileSync(process.env.EVENTS ?? "", "utf8").includes(`"${eventType(name)}"`)) {
      await setTimeout(50);
    }
  });
}
