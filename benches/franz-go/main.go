// One franz-go client produces records at a fixed rate with acks=all, and consumes them.
// It prints the latencies as one line of JSON, in the form that kavka-load uses.
package main

import (
	"context"
	"encoding/binary"
	"encoding/json"
	"flag"
	"log"
	"os"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	address    = flag.String("address", "", "the broker")
	topic      = flag.String("topic", "", "an empty topic")
	rate       = flag.Int("rate", 2000, "records a second")
	seconds    = flag.Float64("seconds", 5, "the measured time, which follows one second that is not measured")
	recordSize = flag.Int("record-size", 1024, "bytes of a value, at least 8")
	start      = time.Now()
)

// Each value begins with the time at which it was handed to the client.
func age(record *kgo.Record) time.Duration {
	return time.Since(start) - time.Duration(binary.BigEndian.Uint64(record.Value))
}

func produce(ctx context.Context, client *kgo.Client, count int) []time.Duration {
	latencies := make([]time.Duration, count)
	for index := range count {
		time.Sleep(time.Duration(index)*time.Second/time.Duration(*rate) - time.Since(start))
		value := make([]byte, *recordSize)
		binary.BigEndian.PutUint64(value, uint64(time.Since(start)))
		client.Produce(ctx, &kgo.Record{Topic: *topic, Value: value}, func(record *kgo.Record, err error) {
			check(err)
			latencies[index] = age(record)
		})
	}
	check(client.Flush(ctx))
	return latencies
}

func consume(ctx context.Context, client *kgo.Client, count int) []time.Duration {
	latencies := make([]time.Duration, 0, count)
	for len(latencies) < count {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) { latencies = append(latencies, age(record)) })
	}
	return latencies
}

func quantiles(latencies []time.Duration) map[string]int64 {
	slices.Sort(latencies)
	at := func(percent int) int64 { return latencies[len(latencies)*percent/100].Microseconds() }
	return map[string]int64{"p50": at(50), "p99": at(99)}
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func main() {
	flag.Parse()
	// With the default linger of 10 ms, the client's own waiting would hide the broker's time.
	client, err := kgo.NewClient(kgo.SeedBrokers(*address), kgo.ConsumeTopics(*topic), kgo.ProducerLinger(0),
		kgo.RequiredAcks(kgo.AllISRAcks()), kgo.ProducerBatchCompression(kgo.NoCompression()))
	check(err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Duration(*seconds+60)*time.Second)
	defer cancel()

	skipped := *rate
	count := skipped + int(*seconds*float64(*rate))
	consumed := make(chan []time.Duration)
	go func() { consumed <- consume(ctx, client, count) }()
	acknowledged := produce(ctx, client, count)
	check(json.NewEncoder(os.Stdout).Encode(map[string]any{
		"produce_us":    quantiles(acknowledged[skipped:]),
		"end_to_end_us": quantiles((<-consumed)[skipped:]),
		"seconds":       time.Since(start).Seconds(),
	}))
}
