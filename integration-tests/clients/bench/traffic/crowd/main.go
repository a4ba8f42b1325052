// Loads of many franz-go clients in one process: crowd LOAD -brokers HOST:PORT,... -topics NAME,... [options]
//
// A load connects its clients, prints the line "begin", works, prints "end", checks what arrived, and prints its
// figures as JSON. This file has what the loads share.
package main

import (
	"context"
	"encoding/json"
	"flag"
	"fmt"
	"os"
	"runtime/debug"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

const (
	// The longest that a load may take beyond its planned time.
	patience = 90 * time.Second
	// More clients that connect at once would overflow the brokers' backlog of connections.
	connectingAtOnce = 32
)

var (
	brokers     = flag.String("brokers", "", "HOST:PORT,...")
	topicNames  = flag.String("topics", "", "NAME,... of topics that exist")
	seconds     = flag.Float64("seconds", 3, "duration of the load")
	recordBytes = flag.Int("bytes", 100, "size of a record")
	producers   = flag.Int("producers", 1000, "number of producers")
	groups      = flag.Int("groups", 10, "number of groups, each with one member")

	loads = map[string]func(context.Context) figures{"tail": tail, "commits": commits, "transactions": transactions}
	// Makes the names of groups and transactional ids differ from those of earlier runs.
	runID = time.Now().UnixNano()
)

type figures map[string]float64

func fail(why string, details ...any) {
	fmt.Fprintf(os.Stderr, "crowd: "+why+"\n", details...)
	os.Exit(1)
}

func check(what string, err error) {
	if err != nil {
		fail("%s: %v", what, err)
	}
}

// Counts the requests of all clients.
type requestCounter struct{ atomic.Int64 }

var requests requestCounter

func (c *requestCounter) OnBrokerWrite(kgo.BrokerMetadata, int16, int, time.Duration, time.Duration, error) {
	c.Add(1)
}

func newClient(options ...kgo.Opt) *kgo.Client {
	client, err := kgo.NewClient(append([]kgo.Opt{
		kgo.SeedBrokers(strings.Split(*brokers, ",")...),
		kgo.WithHooks(&requests),
		kgo.DisableClientMetrics(),
		kgo.MetadataMinAge(250 * time.Millisecond),
		kgo.ProducerLinger(0),
		kgo.ProducerBatchCompression(kgo.NoCompression()),
		kgo.RecordPartitioner(kgo.ManualPartitioner()),
	}, options...)...)
	check("creating a client", err)
	return client
}

func topics() []string {
	return strings.Split(*topicNames, ",")
}

// The end of every partition, in a fixed order.
func logEnds(ctx context.Context) []kadm.Offset {
	client := newClient()
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topics()...)
	check("listing offsets", err)
	check("listing offsets", ends.Error())
	return ends.Offsets().Sorted()
}

// Calls work for each number below count, with so many calls at a time.
func inParallel(count, atOnce int, work func(number int)) {
	var all sync.WaitGroup
	slots := make(chan struct{}, atOnce)
	for number := range count {
		slots <- struct{}{}
		all.Go(func() {
			work(number)
			<-slots
		})
	}
	all.Wait()
}

func cpuSeconds() float64 {
	var usage syscall.Rusage
	check("getrusage", syscall.Getrusage(syscall.RUSAGE_SELF, &usage))
	return time.Duration(usage.Utime.Nano() + usage.Stime.Nano()).Seconds()
}

// Does the part of a load that counts.
func measure(work func()) figures {
	fmt.Println("begin")
	begin, cpu, before := time.Now(), cpuSeconds(), requests.Load()
	work()
	fmt.Println("end")
	return figures{
		"seconds":            time.Since(begin).Seconds(),
		"client_cpu_seconds": cpuSeconds() - cpu,
		"requests":           float64(requests.Load() - before),
	}
}

func (f figures) addPercentiles(prefix string, delays []time.Duration) {
	slices.Sort(delays)
	f[prefix+"p50_ms"] = delays[len(delays)/2].Seconds() * 1000
	f[prefix+"p99_ms"] = delays[len(delays)*99/100].Seconds() * 1000
}

func duration() time.Duration {
	return time.Duration(*seconds * float64(time.Second))
}

func main() {
	if len(os.Args) < 2 || loads[os.Args[1]] == nil {
		fail("usage: crowd tail|commits|transactions -brokers HOST:PORT,... -topics NAME,... [options, see -help]")
	}
	check("arguments", flag.CommandLine.Parse(os.Args[2:]))
	if *brokers == "" || *topicNames == "" {
		fail("-brokers and -topics are required")
	}
	// Collections would take processor time from the brokers, and add to latency.
	debug.SetGCPercent(-1)
	debug.SetMemoryLimit(1 << 30)
	time.AfterFunc(duration()+patience, func() { fail("not finished %v after the planned end", patience) })
	check("printing", json.NewEncoder(os.Stdout).Encode(loads[os.Args[1]](context.Background())))
}
