// A producer that has collected 60 MB before it reaches a broker: backlog HOST:PORT
//
// franz-go then fills one request with a batch for each partition, up to 100 MiB. If a broker closes the connection,
// it sends the same request again for ever.
package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	partitions   = 66
	perPartition = 10
	valueBytes   = 91_000
	// The backlog has to leave in large requests, or this shows nothing.
	largestRequestAtLeast = 18 << 20
)

func fail(why string, details ...any) {
	fmt.Fprintf(os.Stderr, "franz-go backlog: "+why+"\n", details...)
	os.Exit(1)
}

func must[T any](result T, err error) T {
	if err != nil {
		fail("%T: %v", result, err)
	}
	return result
}

// watcher notes the largest request, and the connections that have broken while one was written.
type watcher struct {
	largest, broken atomic.Int64
	unpartitioned   sync.WaitGroup
}

func (w *watcher) OnProduceRecordPartitioned(*kgo.Record, int32) { w.unpartitioned.Done() }

func (w *watcher) OnBrokerWrite(_ kgo.BrokerMetadata, _ int16, bytes int, _, _ time.Duration, err error) {
	if err != nil {
		w.broken.Add(1)
	}
	for seen := w.largest.Load(); int64(bytes) > seen && !w.largest.CompareAndSwap(seen, int64(bytes)); {
		seen = w.largest.Load()
	}
}

func main() {
	ctx, cancel := context.WithTimeout(context.Background(), 2*time.Minute)
	defer cancel()
	seeds, topic := kgo.SeedBrokers(os.Args[1]), fmt.Sprintf("franz-go-backlog-%x", time.Now().UnixNano())
	admin := kadm.NewClient(must(kgo.NewClient(seeds)))
	replicas := min(3, len(must(admin.ListBrokers(ctx))))
	must(admin.CreateTopic(ctx, partitions, int16(replicas), nil, topic))

	// The network is down until all records wait in the producer.
	reachable, requests := make(chan struct{}), &watcher{}
	dial := func(ctx context.Context, network, address string) (net.Conn, error) {
		<-reachable
		return new(net.Dialer).DialContext(ctx, network, address)
	}
	producer := must(kgo.NewClient(seeds, kgo.Dialer(dial), kgo.WithHooks(requests), kgo.ManualFlushing(),
		kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DefaultProduceTopic(topic)))
	var delivered atomic.Int64
	requests.unpartitioned.Add(partitions * perPartition)
	for number := range partitions * perPartition {
		value := make([]byte, valueBytes)
		must(rand.Read(value))
		producer.Produce(ctx, &kgo.Record{Value: value, Partition: int32(number % partitions)}, func(_ *kgo.Record, err error) {
			if err != nil {
				fail("a record was not delivered: %v", err)
			}
			delivered.Add(1)
		})
	}
	close(reachable)
	requests.unpartitioned.Wait()
	if err := producer.Flush(ctx); err != nil {
		fail("%d records were delivered: %v", delivered.Load(), err)
	}
	if requests.broken.Load() > 0 || requests.largest.Load() < largestRequestAtLeast {
		fail("%d connections broke, and the largest request had %d bytes", requests.broken.Load(), requests.largest.Load())
	}

	consumer := must(kgo.NewClient(seeds, kgo.ConsumeTopics(topic)))
	read := 0
	for read < partitions*perPartition {
		fetches := consumer.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			fail("%d records were read: %v", read, err)
		}
		read += fetches.NumRecords()
	}
	if int64(read) != delivered.Load() {
		fail("%d records were delivered and %d read", delivered.Load(), read)
	}
	fmt.Printf("%d records of %d bytes, in requests of up to %d bytes\n", read, valueBytes, requests.largest.Load())
}
