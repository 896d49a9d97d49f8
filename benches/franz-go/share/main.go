// The loads of share groups, on a topic with one partition. Each run makes a new group that starts at
// offset 0, and prints one line of JSON.
package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"flag"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

var (
	address   = flag.String("address", "", "the broker")
	brokerPID = flag.Int("pid", 0, "the broker's process")
	topic     = flag.String("topic", "", "a topic with one partition")
	load      = flag.String("load", "", "fill, acknowledge, release or start")
	records   = flag.Int64("records", 1, "how many records are written, acknowledged or released")
	members   = flag.Int("members", 1, "how many members acknowledge")
	perFetch  = flag.Int("per-fetch", 500, "the records that a fetch asks for")
	isStrict  = flag.Bool("record-limit", false, "a fetch is not rounded up to whole batches")
	isSingly  = flag.Bool("singly", false, "each record is acknowledged by a request of its own")
)

type report map[string]any

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func quantiles(latencies []time.Duration) report {
	slices.Sort(latencies)
	at := func(percent int) int64 { return latencies[len(latencies)*percent/100].Microseconds() }
	return report{"p50": at(50), "p99": at(99)}
}

// brokerTicks is the broker's user and system time. It is read here so that it leaves the joins out.
func brokerTicks() (ticks int) {
	stat, err := os.ReadFile(fmt.Sprintf("/proc/%d/stat", *brokerPID))
	check(err)
	for _, field := range bytes.Fields(stat[bytes.LastIndexByte(stat, ')')+1:])[11:13] {
		number, err := strconv.Atoi(string(field))
		check(err)
		ticks += number
	}
	return ticks
}

func newGroup() string {
	group := "bench-" + rand.Text()
	broker := dial()
	defer broker.Close()
	response := broker.ask(&kmsg.IncrementalAlterConfigsRequest{
		Version: 1,
		Resources: []kmsg.IncrementalAlterConfigsRequestResource{{
			ResourceType: kmsg.ConfigResourceTypeGroupConfig, ResourceName: group,
			Configs: []kmsg.IncrementalAlterConfigsRequestResourceConfig{
				{Name: "share.auto.offset.reset", Value: kmsg.StringPtr("earliest")}},
		}},
	}).(*kmsg.IncrementalAlterConfigsResponse)
	check(kerr.ErrorForCode(response.Resources[0].ErrorCode))
	// Asking for the coordinator creates its topic.
	broker.ask(&kmsg.FindCoordinatorRequest{Version: 4, CoordinatorKeys: []string{group}})
	return group
}

// The producer writes batches of 16 KiB, which is the default of the Java client.
func newProducer() *kgo.Client {
	client, err := kgo.NewClient(kgo.SeedBrokers(*address), kgo.DefaultProduceTopic(*topic),
		kgo.ProducerBatchMaxBytes(16<<10), kgo.ProducerBatchCompression(kgo.NoCompression()))
	check(err)
	return client
}

func produce(client *kgo.Client, count int64) {
	value := make([]byte, 100)
	for range count {
		client.Produce(context.Background(), &kgo.Record{Value: value}, func(_ *kgo.Record, err error) { check(err) })
	}
	check(client.Flush(context.Background()))
}

func fill() report {
	client := newProducer()
	defer client.Close()
	produce(client, *records)
	return report{}
}

// work accepts records until all members together have accepted enough. It calls done after each request.
func work(m *member, accepted *atomic.Int64, done func(count int64)) (latencies []time.Duration) {
	mode := batchOptimized
	if *isStrict {
		mode = recordLimit
	}
	for accepted.Load() < *records {
		spans := m.fetch(int32(*perFetch), mode)
		var count int64
		for _, each := range spans {
			count += each.LastOffset - each.FirstOffset + 1
			for offset := each.FirstOffset; *isSingly && offset <= each.LastOffset && accepted.Load() < *records; offset++ {
				latencies = append(latencies, m.acknowledge(accept, span{FirstOffset: offset, LastOffset: offset}))
				done(1)
			}
		}
		if !*isSingly && count > 0 {
			latencies = append(latencies, m.acknowledge(accept, spans...))
			done(count)
		}
	}
	return latencies
}

func acknowledge() report {
	group, all := newGroup(), make([]*member, *members)
	inParallel := func(action func(index int)) {
		var running sync.WaitGroup
		for index := range all {
			running.Go(func() { action(index) })
		}
		running.Wait()
	}
	inParallel(func(index int) { all[index] = join(group) })
	watchdog := time.AfterFunc(5*patience, func() { log.Fatal("the records were not acknowledged in time") })
	defer watchdog.Stop()
	var accepted atomic.Int64
	var result report
	latencies := make([][]time.Duration, len(all))
	ticks, start := brokerTicks(), time.Now()
	done := func(count int64) {
		// The measurement ends here, since other members may still wait in a fetch.
		if total := accepted.Add(count); total >= *records && total-count < *records {
			result = report{"records": total, "seconds": time.Since(start).Seconds(), "ticks": brokerTicks() - ticks}
		}
	}
	inParallel(func(index int) { latencies[index] = work(all[index], &accepted, done) })
	inParallel(func(index int) { all[index].leave() })
	result["latency_us"] = quantiles(slices.Concat(latencies...))
	return result
}

// redeliver lets one member release a record while another waits in a fetch. The topic must be empty.
func redeliver() report {
	group, producer := newGroup(), newProducer()
	defer producer.Close()
	holder, waiter := join(group), join(group)
	defer holder.leave()
	defer waiter.leave()
	var latencies []time.Duration
	for index := range *records {
		produce(producer, 1)
		held := holder.take(1, batchOptimized)
		arrived := make(chan time.Time)
		go func() {
			again := waiter.take(1, batchOptimized)
			at := time.Now()
			if again[0].FirstOffset != held[0].FirstOffset || again[0].DeliveryCount != 2 {
				log.Fatalf("%v was released, and %v came", held, again)
			}
			waiter.acknowledge(accept, again...)
			arrived <- at
		}()
		// The releases are spread evenly over the time that a fetch waits.
		time.Sleep(fetchWait * time.Duration(2*index+1) / time.Duration(2**records))
		released := time.Now()
		holder.acknowledge(release, held...)
		latencies = append(latencies, (<-arrived).Sub(released))
	}
	return report{"latency_us": quantiles(latencies)}
}

// firstRecord uses the stock share consumer, which keeps to the broker's heartbeat interval.
func firstRecord() report {
	group := newGroup()
	ctx, cancel := context.WithTimeout(context.Background(), patience)
	defer cancel()
	start := time.Now()
	client, err := kgo.NewClient(kgo.SeedBrokers(*address), kgo.ConsumeTopics(*topic), kgo.ShareGroup(group),
		kgo.FetchMaxWait(fetchWait))
	check(err)
	defer client.Close()
	for {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		if fetches.NumRecords() > 0 {
			return report{"seconds": time.Since(start).Seconds()}
		}
	}
}

func main() {
	flag.Parse()
	run, isKnown := map[string]func() report{
		"fill": fill, "acknowledge": acknowledge, "release": redeliver, "start": firstRecord}[*load]
	if !isKnown {
		log.Fatalf("there is no load %q", *load)
	}
	check(json.NewEncoder(os.Stdout).Encode(run()))
}
