// The two clients of Go. ../schema_registry_test.py describes the requests.
package main

import (
	"encoding/json"
	"fmt"
	"os"

	"google.golang.org/protobuf/encoding/protojson"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/reflect/protodesc"
	"google.golang.org/protobuf/reflect/protoreflect"
	"google.golang.org/protobuf/types/descriptorpb"
	"google.golang.org/protobuf/types/dynamicpb"
)

type request struct {
	Client, Action, URL, Topic, Format, Variant, Schema, Referenced string

	Reference struct {
		Name, Subject string
		Version       int
	}
	Record                     json.RawMessage
	Descriptors, Value, Header []byte
}

type written struct {
	Value  []byte `json:"value"`
	Header []byte `json:"header"`
}

type order struct {
	ID      int32    `json:"id" avro:"id"`
	Note    *string  `json:"note" avro:"note"`
	State   string   `json:"state" avro:"state"`
	Items   []string `json:"items" avro:"items"`
	Address address  `json:"address" avro:"address"`
}

type address struct {
	City string `json:"city" avro:"city"`
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func (r request) emptyMessage() proto.Message {
	var set descriptorpb.FileDescriptorSet
	check(proto.Unmarshal(r.Descriptors, &set))
	found := must(must(protodesc.NewFiles(&set)).FindDescriptorByName("shop.Order"))
	return dynamicpb.NewMessage(found.(protoreflect.MessageDescriptor))
}

func (r request) order() any {
	if r.Format == "PROTOBUF" {
		message := r.emptyMessage()
		check(protojson.Unmarshal(r.Record, message))
		return message
	}
	var value order
	check(json.Unmarshal(r.Record, &value))
	return &value
}

func answer(r request) (result any) {
	defer func() {
		if problem := recover(); problem != nil {
			result = map[string]string{"error": fmt.Sprint(problem)}
		}
	}()
	result = map[string]func(request) any{
		"confluent-go write": confluentWrite, "confluent-go read": confluentRead,
		"franz-go write": franzWrite, "franz-go read": franzRead,
	}[r.Client+" "+r.Action](r)
	if message, ok := result.(proto.Message); ok {
		return json.RawMessage(must(protojson.Marshal(message)))
	}
	return result
}

func main() {
	for in := json.NewDecoder(os.Stdin); in.More(); {
		var r request
		check(in.Decode(&r))
		check(json.NewEncoder(os.Stdout).Encode(answer(r)))
	}
}
