// Runs the cases of client_matrix.py with the client that the argument names: franz-go or sarama.
package main

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"strings"

	"github.com/IBM/sarama"
	"github.com/twmb/franz-go/pkg/kerr"
)

type testCase struct {
	Address, Protocol, Topic, Value  string
	Authority, Key, Certificate      string
	Mechanism, User, Password, Token string
	Keytab, Realm                    string
	IsDelegated                      bool `json:"is_delegated"`
	PauseMs                          int  `json:"pause_ms"`
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}

// tlsConfig is nil for a listener without TLS.
func (test testCase) tlsConfig() *tls.Config {
	if !strings.HasSuffix(test.Protocol, "SSL") {
		return nil
	}
	config := &tls.Config{RootCAs: x509.NewCertPool()}
	config.RootCAs.AppendCertsFromPEM(must(os.ReadFile(test.Authority)))
	if test.Key != "" {
		config.Certificates = []tls.Certificate{must(tls.LoadX509KeyPair(test.Certificate, test.Key))}
	}
	return config
}

func classOf(err error) string {
	if found, ok := errors.AsType[*kerr.Error](err); ok {
		return found.Message
	}
	if errors.Is(err, sarama.ErrSASLAuthenticationFailed) {
		return kerr.SaslAuthenticationFailed.Message
	}
	if found, ok := errors.AsType[sarama.KError](err); ok {
		return kerr.TypedErrorForCode(int16(found)).Message
	}
	if found, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return fmt.Sprintf("%T", found.Err)
	}
	return "error"
}

func main() {
	clients := map[string]func(testCase) ([]byte, error){"franz-go": withFranzGo, "sarama": withSarama}
	for input := json.NewDecoder(os.Stdin); input.More(); {
		var test testCase
		if err := input.Decode(&test); err != nil {
			panic(err)
		}
		counted = &byteCounts{}
		value, err := clients[os.Args[1]](test)
		outcome := map[string]any{"value": string(value), "written": counted.written.Load(), "read": counted.read.Load()}
		if err != nil {
			outcome = map[string]any{"error": classOf(err), "message": err.Error()}
		}
		fmt.Printf("%s\n", must(json.Marshal(outcome)))
	}
}
