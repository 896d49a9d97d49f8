// franz-go's package sr. It has the registry's API and the bytes that name a schema, but no codecs.
package main

import (
	"context"
	"encoding/json"
	"strings"

	"github.com/hamba/avro/v2"
	"github.com/jhump/protoreflect/desc/protoparse"
	"github.com/santhosh-tekuri/jsonschema/v5"
	"github.com/twmb/franz-go/pkg/sr"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/dynamicpb"
)

var (
	background = context.Background()
	header     sr.ConfluentHeader
)

// textsOf returns the texts of the references by their names, and the schema's own under "order".
func textsOf(client *sr.Client, schema sr.Schema) map[string]string {
	texts := map[string]string{"order": schema.Schema}
	for _, reference := range schema.References {
		texts[reference.Name] = must(client.SchemaTextByVersion(background, reference.Subject, reference.Version))
	}
	return texts
}

func avroType(client *sr.Client, schema sr.Schema) avro.Schema {
	var names avro.SchemaCache
	texts := textsOf(client, schema)
	for _, reference := range schema.References {
		must(avro.ParseWithCache(texts[reference.Name], "", &names))
	}
	return must(avro.ParseWithCache(schema.Schema, "", &names))
}

func franzWrite(r request) any {
	client := must(sr.NewClient(sr.URLs(r.URL)))
	schema := sr.Schema{Schema: r.Referenced}
	check(schema.Type.UnmarshalText([]byte(r.Format)))
	must(client.CreateSchema(background, r.Reference.Subject, schema))
	schema.Schema, schema.References = r.Schema, []sr.SchemaReference{sr.SchemaReference(r.Reference)}
	created := must(client.CreateSchema(background, r.Topic+"-value", schema))
	payload, index := []byte(r.Record), []int(nil)
	switch schema.Type {
	case sr.TypeAvro:
		payload = must(avro.Marshal(avroType(client, schema), r.order()))
	case sr.TypeProtobuf:
		payload, index = must(proto.Marshal(r.order().(proto.Message))), []int{0}
	}
	if r.Variant == "guid" {
		return written{payload, must(header.AppendEncodeGUID(nil, created.GUID, index))}
	}
	return written{Value: append(must(header.AppendEncode(nil, created.ID, index)), payload...)}
}

func franzRead(r request) any {
	client := must(sr.NewClient(sr.URLs(r.URL)))
	id, guid, payload, err := header.DecodeIDOrGUID(append(r.Header, r.Value...))
	check(err)
	var schema sr.Schema
	if guid == "" {
		schema = must(client.SchemaByID(background, id))
	} else {
		schema = must(client.SchemaByGUID(background, guid)).Schema
	}
	var result any
	switch schema.Type {
	case sr.TypeAvro:
		check(avro.Unmarshal(avroType(client, schema), payload, &result))
	case sr.TypeProtobuf:
		index, payload, err := header.DecodeIndex(payload, 1)
		check(err)
		parser := protoparse.Parser{Accessor: protoparse.FileContentsFromMap(textsOf(client, schema))}
		message := dynamicpb.NewMessage(must(parser.ParseFiles("order"))[0].GetMessageTypes()[index[0]].UnwrapMessage())
		check(proto.Unmarshal(payload, message))
		return message
	default:
		compiler := jsonschema.NewCompiler()
		for name, text := range textsOf(client, schema) {
			check(compiler.AddResource("mem://schemas/"+name, strings.NewReader(text)))
		}
		check(json.Unmarshal(payload, &result))
		check(must(compiler.Compile("mem://schemas/order")).Validate(result))
	}
	return result
}
