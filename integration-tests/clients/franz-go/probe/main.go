// Shows when a producer, a consumer group and a transactional producer of franz-go make progress; see datacentres/silence.py.
//
//	probe BROKERS GROUP TRANSACTIONAL-ID default|documented
package main

import (
	"context"
	"fmt"
	"log"
	"os"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	partitions = 6
	interval   = 100 * time.Millisecond
)

// The settings of docs/operations/client-failover.md.
var documented = []kgo.Opt{
	kgo.RequestTimeoutOverhead(time.Second),
	kgo.ProduceRequestTimeout(2 * time.Second),
	kgo.FetchMaxWait(500 * time.Millisecond),
	kgo.DialTimeout(time.Second),
	kgo.RetryBackoffFn(func(int) time.Duration { return 250 * time.Millisecond }),
	kgo.MetadataMinAge(250 * time.Millisecond),
	kgo.MetadataMaxAge(2 * time.Second),
	kgo.HeartbeatInterval(time.Second),
}

var ctx = context.Background()

func must(err error) {
	if err != nil {
		log.Fatal(err)
	}
}

func connect(options ...kgo.Opt) *kgo.Client {
	options = append(options, kgo.SeedBrokers(strings.Split(os.Args[1], ",")...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	if os.Args[4] == "documented" {
		options = append(options, documented...)
	}
	client, err := kgo.NewClient(options...)
	must(err)
	return client
}

func records(topic string) (all []*kgo.Record) {
	for partition := range int32(partitions) {
		all = append(all, &kgo.Record{Topic: topic, Partition: partition, Value: []byte("x")})
	}
	return all
}

func produce() {
	client := connect()
	for range time.Tick(interval) {
		for _, record := range records("orders") {
			client.Produce(ctx, record, func(record *kgo.Record, err error) {
				must(err)
				fmt.Println("producer", record.Partition)
			})
		}
	}
}

func consume() {
	client := connect(kgo.ConsumerGroup(os.Args[2]), kgo.ConsumeTopics("orders"), kgo.DisableAutoCommit())
	for range time.Tick(interval) {
		fetches := client.PollFetches(ctx)
		if client.CommitUncommittedOffsets(ctx) == nil {
			fetches.EachRecord(func(record *kgo.Record) { fmt.Println("group", record.Partition) })
		}
	}
}

func transact() {
	client := connect(kgo.TransactionalID(os.Args[3]))
	for range time.Tick(interval) {
		must(client.BeginTransaction())
		err := client.ProduceSync(ctx, records("copies")...).FirstErr()
		if err == nil {
			err = client.EndTransaction(ctx, kgo.TryCommit)
		}
		if err == nil {
			fmt.Println("transactions 0")
		} else {
			log.Println("aborting:", err)
			must(client.EndTransaction(ctx, kgo.TryAbort))
		}
	}
}

func main() {
	go produce()
	go consume()
	transact()
}
