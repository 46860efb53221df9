// Prints a topic's first records. See ../clients_test.go for the arguments.
import { Consumer, stringDeserializers } from "@platformatic/kafka";
import kafkajs from "kafkajs";

const [client, broker, topic, groupId, count] = process.argv.slice(2);
const lines: string[] = [];

// Collects a record. After the last one it prints them all and ends the process.
function show(key: unknown, id: unknown, value: unknown): void {
  lines.push(`${key}\t${id}\t${value}\n`);
  if (lines.length === Number(count)) {
    process.stdout.write(lines.join(""), () => process.exit(0));
  }
}

async function withKafkaJS(): Promise<void> {
  const kafka = new kafkajs.Kafka({ brokers: [broker], logLevel: kafkajs.logLevel.NOTHING });
  const consumer = kafka.consumer({ groupId });
  consumer.on(consumer.events.CRASH, ({ payload }) => {
    console.error(payload.error.message);
    if (!payload.restart) {
      process.exit(1);
    }
  });
  await consumer.subscribe({ topic, fromBeginning: true });
  await consumer.run({
    eachMessage: async ({ message }) => show(message.key, message.headers?.id, message.value),
  });
}

async function withPlatformatic(): Promise<void> {
  const consumer = new Consumer({
    clientId: groupId,
    groupId,
    bootstrapBrokers: [broker],
    deserializers: stringDeserializers,
  });
  for await (const message of await consumer.consume({ topics: [topic], mode: "earliest" })) {
    show(message.key, message.headers.get("id"), message.value);
  }
}

await (client === "KafkaJS" ? withKafkaJS() : withPlatformatic());
