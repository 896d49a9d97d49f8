// Runs the cases of client_matrix.py with kafkajs.
const fs = require('fs')
const { setTimeout: sleep } = require('timers/promises')
const { Kafka, logLevel } = require('kafkajs')

function clientOf(test) {
  const read = path => (path ? fs.readFileSync(path) : undefined)
  const ssl = { ca: read(test.authority), key: read(test.key), cert: read(test.certificate) }
  const sasl = {
    mechanism: test.mechanism,
    username: test.user,
    password: test.password,
    oauthBearerProvider: async () => ({ value: test.token }),
  }
  return new Kafka({
    brokers: [test.address],
    ssl: test.protocol.endsWith('SSL') ? ssl : undefined,
    sasl: test.mechanism ? sasl : undefined,
    connectionTimeout: 30000,
    authenticationTimeout: 30000,
    reauthenticationThreshold: 2000,
    retry: { retries: 0 },
    logLevel: logLevel.NOTHING,
  })
}

async function produceAndFetch(test) {
  const { topic, value } = test
  const client = clientOf(test)
  const producer = client.producer({ retry: { retries: 0 } })
  const consumer = client.consumer({ groupId: `matrix-${test.name}`, maxWaitTimeInMs: 10, retry: { retries: 8 } })
  try {
    await producer.connect()
    await producer.send({ topic, messages: [{ value }] })
    await sleep(test.pause_ms)
    const [{ baseOffset }] = await producer.send({ topic, messages: [{ value }] })
    await consumer.connect()
    await consumer.subscribe({ topic, fromBeginning: true })
    return await new Promise((resolve, reject) => {
      consumer.on(consumer.events.CRASH, event => reject(event.payload.error))
      const eachMessage = async ({ message }) => message.offset === baseOffset && resolve(`${message.value}`)
      consumer.run({ eachMessage }).catch(reject)
    })
  } finally {
    await producer.disconnect()
    await consumer.disconnect()
  }
}

async function main() {
  for (const line of fs.readFileSync(0, 'utf8').trim().split('\n')) {
    try {
      console.log(JSON.stringify({ value: await produceAndFetch(JSON.parse(line)) }))
    } catch (error) {
      let cause = error
      while (cause.cause) cause = cause.cause
      console.log(JSON.stringify({ error: cause.type ?? cause.name, message: cause.message }))
    }
  }
  // A connection that failed may have left a timer behind.
  process.stdout.write('', () => process.exit())
}

main()
