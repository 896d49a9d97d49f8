package main

import (
	"context"
	"errors"
	"os"
	"sync/atomic"
	"time"

	krb5 "github.com/jcmturner/gokrb5/v8/client"
	"github.com/jcmturner/gokrb5/v8/config"
	"github.com/jcmturner/gokrb5/v8/keytab"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/kerberos"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

// lostRequests notices what franz-go would hide by sending a request again.
type lostRequests struct{ atomic.Bool }

func (lost *lostRequests) OnBrokerE2E(_ kgo.BrokerMetadata, _ int16, request kgo.BrokerE2E) {
	if request.Err() != nil {
		lost.Store(true)
	}
}

// byteCounts holds the bytes of records that franz-go has counted in the present case.
type byteCounts struct{ written, read atomic.Int64 }

var counted *byteCounts

func (counts *byteCounts) OnProduceBatchWritten(_ kgo.BrokerMetadata, _ string, _ int32, batch kgo.ProduceBatchMetrics) {
	counts.written.Add(int64(batch.CompressedBytes))
}

func (counts *byteCounts) OnFetchBatchRead(_ kgo.BrokerMetadata, _ string, _ int32, batch kgo.FetchBatchMetrics) {
	counts.read.Add(int64(batch.CompressedBytes))
}

func franzMechanism(test testCase) sasl.Mechanism {
	credentials := scram.Auth{User: test.User, Pass: test.Password, IsToken: test.IsDelegated}
	switch test.Mechanism {
	case "SCRAM-SHA-256":
		return credentials.AsSha256Mechanism()
	case "SCRAM-SHA-512":
		return credentials.AsSha512Mechanism()
	case "OAUTHBEARER":
		return oauth.Auth{Token: test.Token}.AsMechanism()
	case "GSSAPI":
		settings := must(config.Load(os.Getenv("KRB5_CONFIG")))
		client := krb5.NewWithKeytab(test.User, test.Realm, must(keytab.Load(test.Keytab)), settings)
		return kerberos.Auth{Client: client, Service: "kafka", PersistAfterAuth: true}.AsMechanism()
	default:
		return plain.Auth{User: test.User, Pass: test.Password}.AsMechanism()
	}
}

func withFranzGo(test testCase) ([]byte, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	var lost lostRequests
	options := []kgo.Opt{kgo.SeedBrokers(test.Address), kgo.DialTLSConfig(test.tlsConfig()), kgo.DisableClientMetrics()}
	if test.Mechanism != "" {
		options = append(options, kgo.SASL(franzMechanism(test)))
	}
	producer := must(kgo.NewClient(append(options, kgo.WithHooks(&lost, counted))...))
	defer producer.Close()
	if err := producer.Ping(ctx); err != nil {
		return nil, err
	}
	var record *kgo.Record
	for _, pauseMs := range []int{0, test.PauseMs} {
		time.Sleep(time.Duration(pauseMs) * time.Millisecond)
		record = &kgo.Record{Topic: test.Topic, Value: []byte(test.Value)}
		if err := producer.ProduceSync(ctx, record).FirstErr(); err != nil {
			return nil, err
		}
	}
	if lost.Load() {
		return nil, errors.New("a request got no answer")
	}
	start := map[string]map[int32]kgo.Offset{test.Topic: {0: kgo.NewOffset().At(record.Offset)}}
	consumer := must(kgo.NewClient(append(options, kgo.ConsumePartitions(start), kgo.WithHooks(counted))...))
	defer consumer.Close()
	fetches := consumer.PollFetches(ctx)
	if err := fetches.Err(); err != nil {
		return nil, err
	}
	return fetches.Records()[0].Value, nil
}
