// Starts the image with the Kafka module of Testcontainers, with and without SASL, and writes and reads a record.
import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { performance } from "node:perf_hooks";
import { argv, stdout } from "node:process";
import { KafkaContainer } from "@testcontainers/kafka";
import kafkajs from "kafkajs";

const [image, secrets] = argv.slice(2);

async function run(name, container, port, settings) {
  const began = performance.now();
  const elapsed = () => Math.round(performance.now() - began);
  const kafka = await container.start();
  const started = elapsed();
  try {
    const brokers = [`${kafka.getHost()}:${kafka.getMappedPort(port)}`];
    const client = new kafkajs.Kafka({ brokers, logLevel: kafkajs.logLevel.NOTHING, ...settings });
    const producer = client.producer();
    await producer.connect();
    await producer.send({ topic: "orders", messages: [{ value: "first" }] });
    const consumer = client.consumer({ groupId: "shop", maxWaitTimeInMs: 100 });
    await consumer.subscribe({ topic: "orders", fromBeginning: true });
    const value = await new Promise((resolve, reject) => {
      consumer.run({ eachMessage: async ({ message }) => resolve(message.value.toString()) }).catch(reject);
    });
    assert.equal(value, "first");
    stdout.write(`${name}: started after ${started} ms, first record after ${elapsed()} ms\n`);
    await Promise.all([producer.disconnect(), consumer.disconnect()]);
  } finally {
    await kafka.stop();
  }
}

await run("Node.js", new KafkaContainer(image), 9093, {});

const secured = new KafkaContainer(image).withSaslSslListener({
  port: 9096,
  sasl: { mechanism: "SCRAM-SHA-512", user: { name: "app", password: "app-secret" } },
  keystore: { content: readFileSync(`${secrets}/confluent/broker.keystore.jks`), passphrase: "store-secret" },
});
await run("Node.js with SASL", secured, 9096, {
  ssl: { ca: readFileSync(`${secrets}/bitnami/kafka.truststore.pem`), servername: "localhost" },
  sasl: { mechanism: "scram-sha-512", username: "app", password: "app-secret" },
});
