// The serializers of confluent-kafka-go.
package main

import (
	"github.com/confluentinc/confluent-kafka-go/v2/kafka"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/avrov2"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/jsonschema"
	"github.com/confluentinc/confluent-kafka-go/v2/schemaregistry/serde/protobuf"
)

func confluentWrite(r request) any {
	client := must(schemaregistry.NewClient(schemaregistry.NewConfig(r.URL)))
	defer client.Close()
	config := *serde.NewSerializerConfig()
	if r.Format != "PROTOBUF" && r.Variant != "derived" {
		// These serializers cannot register a schema with references, so an application does that first.
		must(client.Register(r.Reference.Subject, schemaregistry.SchemaInfo{SchemaType: r.Format, Schema: r.Referenced}, false))
		references := []schemaregistry.Reference{schemaregistry.Reference(r.Reference)}
		must(client.Register(r.Topic+"-value", schemaregistry.SchemaInfo{SchemaType: r.Format, Schema: r.Schema, References: references}, false))
		config.AutoRegisterSchemas, config.UseLatestVersion = false, true
	}
	var serializer serde.Serializer
	var base *serde.BaseSerializer
	switch r.Format {
	case "AVRO":
		s := must(avrov2.NewSerializer(client, serde.ValueSerde, &avrov2.SerializerConfig{SerializerConfig: config}))
		serializer, base = s, &s.BaseSerializer
	case "PROTOBUF":
		s := must(protobuf.NewSerializer(client, serde.ValueSerde, &protobuf.SerializerConfig{SerializerConfig: config}))
		serializer, base = s, &s.BaseSerializer
	default:
		s := must(jsonschema.NewSerializer(client, serde.ValueSerde, &jsonschema.SerializerConfig{SerializerConfig: config, EnableValidation: true}))
		serializer, base = s, &s.BaseSerializer
	}
	if r.Variant == "guid" {
		base.SchemaIDSerializer = serde.HeaderSchemaIDSerializer
	}
	headers, value, err := serializer.SerializeWithHeaders(r.Topic, r.order())
	check(err)
	if len(headers) == 0 {
		return written{Value: value}
	}
	return written{value, headers[0].Value}
}

func confluentRead(r request) any {
	client := must(schemaregistry.NewClient(schemaregistry.NewConfig(r.URL)))
	defer client.Close()
	var deserializer serde.Deserializer
	var result any = &map[string]any{}
	switch r.Format {
	case "AVRO":
		deserializer = must(avrov2.NewDeserializer(client, serde.ValueSerde, avrov2.NewDeserializerConfig()))
	case "PROTOBUF":
		deserializer = must(protobuf.NewDeserializer(client, serde.ValueSerde, protobuf.NewDeserializerConfig()))
		result = r.emptyMessage()
	default:
		deserializer = must(jsonschema.NewDeserializer(client, serde.ValueSerde, &jsonschema.DeserializerConfig{EnableValidation: true}))
	}
	var headers []kafka.Header
	if len(r.Header) > 0 {
		headers = []kafka.Header{{Key: "__value_schema_id", Value: r.Header}}
	}
	check(deserializer.DeserializeWithHeadersInto(r.Topic, headers, r.Value, result))
	return result
}
