// The two clients of Node.js. schema_registry_test.py describes the requests.
const readline = require('node:readline')
const protobuf = require('@bufbuild/protobuf')
const { FileDescriptorSetSchema } = require('@bufbuild/protobuf/wkt')
const confluent = require('@confluentinc/schemaregistry')
const { SchemaRegistry } = require('@kafkajs/confluent-schema-registry')

const PREFIXES = { AVRO: 'Avro', PROTOBUF: 'Protobuf', JSON: 'Json' }
const { VALUE } = confluent.SerdeType
const bytes = (text) => Buffer.from(text, 'base64')

function typesOf({ descriptors }) {
  return protobuf.createFileRegistry(protobuf.fromBinary(FileDescriptorSetSchema, bytes(descriptors)))
}

const confluentJs = {
  async write(request) {
    const { format, variant, topic, reference } = request
    const client = new confluent.SchemaRegistryClient({ baseURLs: [request.url] })
    const config = { autoRegisterSchemas: true, validate: true }
    let record = request.record
    if (variant === 'guid') config.schemaIdSerializer = confluent.HeaderSchemaIdSerializer
    if (format === 'PROTOBUF') {
      config.registry = typesOf(request)
      record = protobuf.fromJson(config.registry.getMessage('shop.Order'), record)
    } else if (variant !== 'derived') {
      // These serializers take no schema, so an application registers it first.
      await client.register(reference.subject, { schemaType: format, schema: request.referenced })
      await client.register(`${topic}-value`, { schemaType: format, schema: request.schema, references: [reference] })
      Object.assign(config, { autoRegisterSchemas: false, useLatestVersion: true })
    }
    const headers = {}
    const serializer = new confluent[`${PREFIXES[format]}Serializer`](client, VALUE, config)
    const value = await serializer.serialize(topic, record, headers)
    return { value: value.toString('base64'), header: headers.__value_schema_id?.toString('base64') }
  },

  async read(request) {
    const { format, topic, value, header } = request
    const client = new confluent.SchemaRegistryClient({ baseURLs: [request.url] })
    const deserializer = new confluent[`${PREFIXES[format]}Deserializer`](client, VALUE, { validate: true })
    const record = await deserializer.deserialize(topic, bytes(value), header ? { __value_schema_id: bytes(header) } : {})
    return format === 'PROTOBUF' ? protobuf.toJson(typesOf(request).getMessage(record.$typeName), record) : record
  },
}

const kafkajs = {
  async write({ url, format: type, topic, reference, referenced, schema, record }) {
    const registry = new SchemaRegistry({ host: url })
    await registry.register({ type, schema: referenced }, { subject: reference.subject })
    const { id } = await registry.register({ type, schema, references: [reference] }, { subject: `${topic}-value` })
    // This turns the name of an enum's value into its number.
    if (type === 'PROTOBUF') record = (await registry.getSchema(id)).message.fromObject(record)
    return { value: (await registry.encode(id, record)).toString('base64') }
  },

  read: ({ url, value }) => new SchemaRegistry({ host: url }).decode(bytes(value)),
}

async function main() {
  for await (const line of readline.createInterface({ input: process.stdin })) {
    const request = JSON.parse(line)
    const client = request.client === 'kafkajs' ? kafkajs : confluentJs
    console.log(JSON.stringify(await client[request.action](request).catch((error) => ({ error: error.stack }))))
  }
}

main()
