import knex from "knex";
import config from "./knexfile.ts";
import { payOrder, placeOrder } from "./orders.ts";

const db = knex(config);
if (process.argv[2] === "pay") {
  await db.transaction((trx) => payOrder(trx, 1));
} else {
  await db.transaction(async (trx) => {
    await placeOrder(trx);
    const savepoint = await trx.transaction();
    await placeOrder(savepoint);
    await savepoint.rollback();
  });
  const abandoned = await db.transaction();
  await placeOrder(abandoned);
  await abandoned.rollback();
}
await db.destroy();
