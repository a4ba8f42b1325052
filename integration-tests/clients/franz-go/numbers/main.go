// The applications on franz-go; see links/applications.py.
package main

import (
	"cmp"
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"fmt"
	"io"
	"log"
	"os"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"
)

const interval = 50 * time.Millisecond

var (
	ctx                         = context.Background()
	brokers, input, name, first = os.Args[1], os.Args[2], os.Args[3], os.Args[4]
)

// login translates the settings in LOGIN, which are either none or those for SCRAM-SHA-512 over TLS.
func login() []kgo.Opt {
	var settings map[string]string
	if err := json.Unmarshal([]byte(cmp.Or(os.Getenv("LOGIN"), "{}")), &settings); err != nil {
		log.Fatal("LOGIN: ", err)
	}
	if len(settings) == 0 {
		return nil
	}
	authority, err := os.ReadFile(settings["ssl.ca.location"])
	if err != nil {
		log.Fatal(err)
	}
	trusted := x509.NewCertPool()
	trusted.AppendCertsFromPEM(authority)
	user := scram.Auth{User: settings["sasl.username"], Pass: settings["sasl.password"]}
	return []kgo.Opt{kgo.DialTLSConfig(&tls.Config{RootCAs: trusted}), kgo.SASL(user.AsSha512Mechanism())}
}

func options(role string, more ...kgo.Opt) []kgo.Opt {
	more = append(more, login()...)
	if os.Getenv("DEBUG") != "" {
		prefix := func() string { return time.Now().Format("15:04:05.000 ") + role + " " }
		more = append(more, kgo.WithLogger(kgo.BasicLogger(os.Stderr, kgo.LogLevelInfo, prefix)))
	}
	return append(more, kgo.SeedBrokers(strings.Split(brokers, ",")...))
}

func report(role string) func(string, int32, error) {
	return func(_ string, _ int32, err error) { fmt.Println(role, "error", err) }
}

func produce() error {
	client, err := kgo.NewClient(options("producer", kgo.DefaultProduceTopic(input))...)
	if err != nil {
		return err
	}
	number, err := strconv.Atoi(first)
	if err != nil {
		return err
	}
	over := make(chan error)
	go func() {
		_, err := io.Copy(io.Discard, os.Stdin)
		over <- err
	}()
	delivered := func(record *kgo.Record, err error) {
		if err != nil {
			fmt.Println("producer error", err)
		} else {
			fmt.Println("producer done", string(record.Value))
		}
	}
	for {
		select {
		case <-over:
			return client.Flush(ctx)
		case <-time.After(interval):
			for range 4 {
				client.Produce(ctx, kgo.KeyStringRecord(strconv.Itoa(number%16), strconv.Itoa(number)), delivered)
				number++
			}
		}
	}
}

func consume(role string, more ...kgo.Opt) error {
	more = append(more, kgo.ConsumerGroup(name+"."+role), kgo.ConsumeTopics(input), kgo.DisableAutoCommit())
	client, err := kgo.NewClient(options(role, more...)...)
	if err != nil {
		return err
	}
	for {
		fetches := client.PollFetches(ctx)
		fetches.EachError(report(role))
		fetches.EachRecord(func(record *kgo.Record) { fmt.Println(role, "done", string(record.Value)) })
		if err := client.CommitUncommittedOffsets(ctx); err != nil {
			fmt.Println(role, "error", err)
		}
		time.Sleep(interval)
	}
}

func pipe() error {
	session, err := kgo.NewGroupTransactSession(
		options("pipeline", kgo.TransactionalID(name), kgo.ConsumerGroup(name+".pipeline"), kgo.ServerSideBalancer(), kgo.ConsumeTopics(input))...)
	if err != nil {
		return err
	}
	for {
		fetches := session.PollFetches(ctx)
		fetches.EachError(report("pipeline"))
		var copies []*kgo.Record
		fetches.EachRecord(func(record *kgo.Record) {
			for _, side := range []string{".left", ".right"} {
				copies = append(copies, &kgo.Record{Topic: name + side, Key: record.Key, Value: record.Value})
			}
		})
		if len(copies) == 0 {
			continue
		}
		if err := session.Begin(); err != nil {
			return err
		}
		refusal := session.ProduceSync(ctx, copies...).FirstErr()
		committed, err := session.End(ctx, refusal == nil)
		if err != nil {
			return err
		}
		if committed {
			fmt.Println("pipeline done", len(copies)/2)
		} else {
			fmt.Println("pipeline error aborted:", refusal)
		}
		time.Sleep(interval)
	}
}

func main() {
	roles := map[string]func() error{
		"producer":  produce,
		"group":     func() error { return consume("group") },
		"new-group": func() error { return consume("new-group", kgo.ServerSideBalancer()) },
		"pipeline":  pipe,
	}
	ended := make(chan string)
	for _, role := range os.Args[5:] {
		go func() {
			why := "as asked"
			if err := roles[role](); err != nil {
				why = err.Error()
			}
			ended <- role + " ended " + why
		}()
	}
	for range os.Args[5:] {
		fmt.Println(<-ended)
	}
}
