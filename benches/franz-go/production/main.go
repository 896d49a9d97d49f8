// The franz-go client of `scripts/bench production`. harness/production_clients.py describes its commands.
package main

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"crypto/x509"
	"fmt"
	"log"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const timeAt, timeDigits, groups = 9, 12, 2

var (
	origin = time.Now()
	ctx    = context.Background()
	codecs = map[string]kgo.CompressionCodec{
		"none": kgo.NoCompression(), "lz4": kgo.Lz4Compression(), "zstd": kgo.ZstdCompression(),
	}
)

type clients struct {
	producer  *kgo.Client
	consumers [groups]*kgo.Client
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func micros() int { return int(time.Since(origin).Microseconds()) }

func open(words []string) (opened clients) {
	topic, authority := words[2], words[4]
	newClient := func(options ...kgo.Opt) *kgo.Client {
		if authority != "" {
			roots := x509.NewCertPool()
			roots.AppendCertsFromPEM(must(os.ReadFile(authority)))
			login := scram.Auth{User: words[5], Pass: words[6]}.AsSha256Mechanism()
			options = append(options, kgo.DialTLSConfig(&tls.Config{RootCAs: roots}), kgo.SASL(login))
		}
		return must(kgo.NewClient(append(options, kgo.SeedBrokers(words[1]))...))
	}
	for number := range groups {
		opened.consumers[number] = newClient(kgo.ConsumerGroup(fmt.Sprint(topic, "-", number)),
			kgo.ConsumeTopics(topic), kgo.AutoCommitInterval(time.Second))
	}
	opened.producer = newClient(kgo.DefaultProduceTopic(topic), kgo.RequiredAcks(kgo.AllISRAcks()),
		kgo.ProducerBatchCompression(codecs[words[3]]),
		kgo.ProducerLinger(must(time.ParseDuration(words[7]+"ms"))))
	return opened
}

func (c clients) close() {
	c.producer.Close()
	for _, consumer := range c.consumers {
		check(consumer.CommitUncommittedOffsets(ctx))
		consumer.Close()
	}
}

func consume(consumer *kgo.Client, count int) []int {
	latencies := make([]int, 0, count)
	for len(latencies) < count {
		fetches := consumer.PollFetches(ctx)
		check(fetches.Err())
		now := micros()
		fetches.EachRecord(func(record *kgo.Record) {
			latencies = append(latencies, now-must(strconv.Atoi(string(record.Value[timeAt:][:timeDigits]))))
		})
	}
	if len(latencies) > count {
		log.Fatal("a group has read more records than were sent")
	}
	return latencies
}

func (c clients) run(pool [][]byte, count, rate int) {
	consumed := make(chan []int)
	for _, consumer := range c.consumers {
		go func() { consumed <- consume(consumer, count) }()
	}
	start := micros()
	for index := range count {
		due := start + index*1000/rate*1000
		time.Sleep(time.Duration(due-micros()) * time.Microsecond)
		key, value, _ := bytes.Cut(bytes.Clone(pool[index%len(pool)]), []byte("\t"))
		copy(value[timeAt:], fmt.Sprintf("%0*d", timeDigits, due))
		c.producer.Produce(ctx, kgo.KeySliceRecord(key, value), func(_ *kgo.Record, err error) { check(err) })
	}
	check(c.producer.Flush(ctx))
	var all []int
	for range groups {
		all = append(all, <-consumed...)
	}
	elapsed := micros() - start
	slices.Sort(all)
	fmt.Print(elapsed, all[len(all)/2], all[len(all)*99/100])
}

func main() {
	pool := bytes.Split(must(os.ReadFile(os.Args[1])), []byte("\n"))
	var opened clients
	for commands := bufio.NewScanner(os.Stdin); commands.Scan(); fmt.Println() {
		switch words := strings.Split(commands.Text(), "\t"); words[0] {
		case "open":
			opened = open(words)
		case "close":
			opened.close()
		default:
			opened.run(pool, must(strconv.Atoi(words[1])), must(strconv.Atoi(words[2])))
		}
	}
}
