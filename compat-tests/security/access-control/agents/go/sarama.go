package main

import (
	"os"
	"time"

	"github.com/IBM/sarama"
	"github.com/xdg-go/scram"
)

// scramClient fills the gap that sarama leaves for a SCRAM library.
type scramClient struct {
	*scram.ClientConversation
	hash scram.HashGeneratorFcn
}

func (client *scramClient) Begin(user, password, authorizationID string) error {
	client.ClientConversation = must(client.hash.NewClient(user, password, authorizationID)).NewConversation()
	return nil
}

type fixedToken string

func (token fixedToken) Token() (*sarama.AccessToken, error) {
	return &sarama.AccessToken{Token: string(token)}, nil
}

func saramaConfig(test testCase) *sarama.Config {
	config := sarama.NewConfig()
	config.Version = sarama.V4_0_0_0
	config.Metadata.Retry.Max, config.Producer.Retry.Max = 0, 0
	config.Producer.Return.Successes, config.Consumer.Return.Errors = true, true
	config.Consumer.MaxWaitTime = 10 * time.Millisecond
	config.Net.TLS.Config = test.tlsConfig()
	config.Net.TLS.Enable = config.Net.TLS.Config != nil
	login := &config.Net.SASL
	login.Enable, login.Mechanism = test.Mechanism != "", sarama.SASLMechanism(test.Mechanism)
	login.User, login.Password, login.TokenProvider = test.User, test.Password, fixedToken(test.Token)
	hashes := map[string]scram.HashGeneratorFcn{"SCRAM-SHA-256": scram.SHA256, "SCRAM-SHA-512": scram.SHA512}
	login.SCRAMClientGeneratorFunc = func() sarama.SCRAMClient { return &scramClient{hash: hashes[test.Mechanism]} }
	login.GSSAPI = sarama.GSSAPIConfig{
		AuthType:           sarama.KRB5_KEYTAB_AUTH,
		KeyTabPath:         test.Keytab,
		KerberosConfigPath: os.Getenv("KRB5_CONFIG"),
		ServiceName:        "kafka",
		Username:           test.User,
		Realm:              test.Realm,
	}
	return config
}

func withSarama(test testCase) ([]byte, error) {
	client, err := sarama.NewClient([]string{test.Address}, saramaConfig(test))
	if err != nil {
		return nil, err
	}
	defer client.Close()
	producer := must(sarama.NewSyncProducerFromClient(client))
	defer producer.Close()
	var offset int64
	for _, pauseMs := range []int{0, test.PauseMs} {
		time.Sleep(time.Duration(pauseMs) * time.Millisecond)
		message := &sarama.ProducerMessage{Topic: test.Topic, Value: sarama.StringEncoder(test.Value)}
		if _, offset, err = producer.SendMessage(message); err != nil {
			return nil, err
		}
	}
	partition, err := must(sarama.NewConsumerFromClient(client)).ConsumePartition(test.Topic, 0, offset)
	if err != nil {
		return nil, err
	}
	defer partition.Close()
	select {
	case message := <-partition.Messages():
		return message.Value, nil
	case err := <-partition.Errors():
		return nil, err
	}
}
