// Uses the fixture of the manual, which fixtures_test.py puts into kafka_test.go.
package app

import (
	"context"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

func TestGroupReadsTheRecord(t *testing.T) {
	client, err := kgo.NewClient(
		kgo.SeedBrokers(startKafka(t)),
		kgo.AllowAutoTopicCreation(),
		kgo.ConsumerGroup("billing"),
		kgo.ConsumeTopics("orders"),
	)
	if err != nil {
		t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	if err := client.ProduceSync(ctx, &kgo.Record{Topic: "orders", Value: []byte("first")}).FirstErr(); err != nil {
		t.Fatal(err)
	}
	if records := client.PollFetches(ctx).Records(); len(records) != 1 || string(records[0].Value) != "first" {
		t.Fatalf("the group has read %v", records)
	}
}
