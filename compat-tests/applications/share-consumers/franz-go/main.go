// Runs a case of share_test.py with franz-go: BOOTSTRAP QUEUE CASE DELIVERIES.
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

// An acknowledgement waits for the fetch that is under way.
const fetchWait = 100 * time.Millisecond

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func verdict(value string, count int32) kgo.AckStatus {
	switch {
	case value == "poison", value == "release" && count == 1:
		return kgo.AckRelease
	case value == "reject":
		return kgo.AckReject
	}
	return kgo.AckAccept
}

func main() {
	bootstrap, queue, isImplicit := os.Args[1], os.Args[2], os.Args[3] == "implicit"
	left, err := strconv.Atoi(os.Args[4])
	check(err)
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(bootstrap, ",")...), kgo.ConsumeTopics(queue),
		kgo.ShareGroup(queue), kgo.FetchMaxWait(fetchWait),
		kgo.ShareAckCallback(func(_ *kgo.Client, results kgo.ShareAckResults) { check(results.Error()) }))
	check(err)
	defer client.Close()
	ctx := context.Background()
	for left > 0 {
		fetches := client.PollFetches(ctx)
		check(fetches.Err())
		for _, record := range fetches.Records() {
			fmt.Printf("%s#%d\n", record.Value, record.DeliveryCount())
			if !isImplicit {
				record.Ack(verdict(string(record.Value), record.DeliveryCount()))
			}
			left--
		}
		check(client.FlushAcks(ctx))
	}
	if isImplicit {
		// The next poll accepts the records that have no acknowledgement.
		short, cancel := context.WithTimeout(ctx, fetchWait)
		defer cancel()
		if count := client.PollFetches(short).NumRecords(); count > 0 {
			log.Fatalf("%d records came again", count)
		}
		check(client.FlushAcks(ctx))
	}
}
