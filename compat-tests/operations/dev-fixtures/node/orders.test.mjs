// Uses the fixture of the manual, which fixtures_test.py puts into kafka.mjs.
import assert from "node:assert/strict";
import { createRequire } from "node:module";
import test from "node:test";
import { startKafka } from "./kafka.mjs";

// Only `require` looks into NODE_PATH.
const { Kafka, logLevel } = createRequire(import.meta.url)("kafkajs");

test("a group reads the record", { timeout: 60_000 }, async (t) => {
  const ready = await startKafka(t);
  const kafka = new Kafka({ brokers: ready.bootstrap_servers.split(","), logLevel: logLevel.NOTHING });
  const producer = kafka.producer();
  await producer.connect();
  await producer.send({ topic: "orders", messages: [{ value: "first" }] });
  await producer.disconnect();

  const consumer = kafka.consumer({ groupId: "billing", maxWaitTimeInMs: 100 });
  const { promise: read, resolve } = Promise.withResolvers();
  await consumer.subscribe({ topic: "orders", fromBeginning: true });
  await consumer.run({ eachMessage: async ({ message }) => resolve(String(message.value)) });
  assert.equal(await read, "first");
  await consumer.disconnect();

  const subjects = await fetch(`${ready.schema_registry_url}/subjects`);
  assert.deepEqual(await subjects.json(), []);
});
