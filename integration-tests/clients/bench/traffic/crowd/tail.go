// The load "tail": producers write at a steady rate while groups wait at the end of the log.

package main

import (
	"context"
	"encoding/binary"
	"flag"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
)

var (
	rate  = flag.Float64("rate", 10, "tail: records a second of each producer")
	split = flag.Bool("split", false, "tail: the groups divide the topics among them; otherwise each reads all")
)

const (
	// A record begins with its number, which says whose it is and when it is due.
	numberBytes = 8
	// The number of the record with which a producer connects.
	greeting = -1
)

// Record n belongs to producer n modulo their number. Each producer keeps to one partition.
type plan struct {
	partitions []kadm.Offset
	records    int
	begin      time.Time
}

func (p *plan) due(number int) time.Time {
	return p.begin.Add(time.Duration(float64(number) / (*rate * float64(*producers)) * float64(time.Second)))
}

func (p *plan) partition(producer int) kadm.Offset {
	return p.partitions[producer%len(p.partitions)]
}

func (p *plan) record(producer, number int) *kgo.Record {
	value := make([]byte, *recordBytes)
	binary.BigEndian.PutUint64(value, uint64(number))
	to := p.partition(producer)
	return &kgo.Record{Topic: to.Topic, Partition: to.Partition, Value: value}
}

// How many of the first so many records go to these topics.
func (p *plan) count(records int, topics []string) int {
	count := 0
	for number := range records {
		if slices.Contains(topics, p.partition(number%*producers).Topic) {
			count++
		}
	}
	return count
}

// The only member of a group.
type reader struct {
	client             *kgo.Client
	greetings, records int
	arrivals           []arrival
}

type arrival struct {
	number int
	at     time.Duration // since the process started
}

var started = time.Now()

func newReader(p *plan, group int) *reader {
	var mine []string
	for index, topic := range topics() {
		if !*split || index%*groups == group {
			mine = append(mine, topic)
		}
	}
	// The group begins where the logs ended before this run, however late it gets its partitions.
	fromEnds := func(_ context.Context, offsets map[string]map[int32]kgo.Offset) (map[string]map[int32]kgo.Offset, error) {
		for _, end := range p.partitions {
			if _, assigned := offsets[end.Topic][end.Partition]; assigned {
				offsets[end.Topic][end.Partition] = kgo.NewOffset().At(end.At)
			}
		}
		return offsets, nil
	}
	name := fmt.Sprintf("tail-%d-%d", runID, group)
	records := p.count(p.records, mine)
	return &reader{
		client:    newClient(kgo.ConsumerGroup(name), kgo.ConsumeTopics(mine...), kgo.AdjustFetchOffsetsFn(fromEnds)),
		greetings: p.count(*producers, mine),
		records:   records,
		arrivals:  make([]arrival, 0, records),
	}
}

func (r *reader) poll(ctx context.Context) {
	fetches := r.client.PollFetches(ctx)
	check("reading", fetches.Err())
	now := time.Since(started)
	fetches.EachRecord(func(record *kgo.Record) {
		if number := int(binary.BigEndian.Uint64(record.Value)); number == greeting {
			r.greetings--
		} else {
			r.arrivals = append(r.arrivals, arrival{number, now})
		}
	})
}

// The time from when each record was due until it was read. Fails if one came twice, and so another did not come.
func (r *reader) delays(p *plan) []time.Duration {
	seen := make([]bool, p.records)
	delays := make([]time.Duration, len(r.arrivals))
	for index, arrival := range r.arrivals {
		if seen[arrival.number] {
			fail("a group read record %d twice", arrival.number)
		}
		seen[arrival.number] = true
		delays[index] = arrival.at - p.due(arrival.number).Sub(started)
	}
	return delays
}

// Sends every record when it is due, and returns how long after that each was acknowledged.
func send(ctx context.Context, p *plan, writers []*kgo.Client) []time.Duration {
	delays := make([]time.Duration, p.records)
	var unacknowledged sync.WaitGroup
	unacknowledged.Add(p.records)
	for number := range p.records {
		due, producer := p.due(number), number%len(writers)
		time.Sleep(time.Until(due))
		writers[producer].Produce(ctx, p.record(producer, number), func(_ *kgo.Record, err error) {
			check("writing", err)
			delays[number] = time.Since(due)
			unacknowledged.Done()
		})
	}
	unacknowledged.Wait()
	return delays
}

func tail(ctx context.Context) figures {
	p := &plan{partitions: logEnds(ctx), records: int(*seconds * *rate * float64(*producers))}
	if *producers < 1 || p.records < 1 || *recordBytes < numberBytes || *groups < 0 || *split && *groups > len(topics()) {
		fail("tail needs a record of at least %d bytes to send, and with -split a topic for each group", numberBytes)
	}
	readers := make([]*reader, *groups)
	for group := range readers {
		readers[group] = newReader(p, group)
	}
	writers := make([]*kgo.Client, *producers)
	inParallel(len(writers), connectingAtOnce, func(producer int) {
		writers[producer] = newClient()
		check("writing", writers[producer].ProduceSync(ctx, p.record(producer, greeting)).FirstErr())
	})
	for _, r := range readers {
		for r.greetings > 0 {
			r.poll(ctx)
		}
	}

	var acknowledged, read []time.Duration
	result := measure(func() {
		var reading sync.WaitGroup
		for _, r := range readers {
			reading.Go(func() {
				for len(r.arrivals) < r.records {
					r.poll(ctx)
				}
			})
		}
		p.begin = time.Now()
		acknowledged = send(ctx, p, writers)
		reading.Wait()
	})

	inParallel(len(readers), connectingAtOnce, func(group int) { readers[group].client.Close() })
	for _, r := range readers {
		read = append(read, r.delays(p)...)
	}
	result["records"], result["written"] = float64(p.records), float64(p.records+len(writers))
	result.addPercentiles("", acknowledged)
	if len(read) > 0 {
		result.addPercentiles("read_", read)
	}
	return result
}
