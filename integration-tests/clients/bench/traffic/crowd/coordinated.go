// The loads "commits" and "transactions": each client begins its next operation as soon as the last one has ended.

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// Numbers each client's operations from 0, and measures all but that first one, which connects. Also returns the
// number of each client's last operation.
func repeat(clients int, operate func(client, number int)) (figures, []int) {
	if clients < 1 || *seconds <= 0 {
		fail("this load needs at least one client, and some time")
	}
	inParallel(clients, connectingAtOnce, func(client int) { operate(client, 0) })
	durations, last := make([][]time.Duration, clients), make([]int, clients)
	result := measure(func() {
		end := time.Now().Add(duration())
		inParallel(clients, clients, func(client int) {
			for begin := time.Now(); begin.Before(end); begin = time.Now() {
				last[client]++
				operate(client, last[client])
				durations[client] = append(durations[client], time.Since(begin))
			}
		})
	})
	all := slices.Concat(durations...)
	result["operations"] = float64(len(all))
	result.addPercentiles("", all)
	return result, last
}

// The only member of each group commits the offset of one partition.
func commits(ctx context.Context) figures {
	topic := topics()[0]
	name := func(group int) string { return fmt.Sprintf("commits-%d-%d", runID, group) }
	members := make([]*kgo.Client, *groups)
	inParallel(len(members), connectingAtOnce, func(group int) {
		joined := make(chan struct{})
		announce := sync.OnceFunc(func() { close(joined) })
		members[group] = newClient(kgo.ConsumerGroup(name(group)), kgo.ConsumeTopics(topic), kgo.DisableAutoCommit(),
			kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { announce() }))
		<-joined
	})

	result, last := repeat(len(members), func(group, number int) {
		offsets := map[string]map[int32]kgo.EpochOffset{topic: {0: {Epoch: -1, Offset: int64(number)}}}
		members[group].CommitOffsetsSync(ctx, offsets, func(_ *kgo.Client, _ *kmsg.OffsetCommitRequest, answer *kmsg.OffsetCommitResponse, err error) {
			check("committing", err)
			check("committing", kerr.ErrorForCode(answer.Topics[0].Partitions[0].ErrorCode))
		})
	})

	inParallel(len(members), connectingAtOnce, func(group int) {
		stored, err := kadm.NewClient(members[group]).FetchOffsets(ctx, name(group))
		check("fetching offsets", err)
		if offset, _ := stored.Lookup(topic, 0); offset.At != int64(last[group]) {
			fail("a group committed offset %d, but has %d", last[group], offset.At)
		}
		members[group].Close()
	})
	return result
}

// Each producer commits transactions of one record, in a partition that it keeps to.
func transactions(ctx context.Context) figures {
	if *recordBytes < 8 {
		fail("a record needs 8 bytes for its producer and its number")
	}
	ends := logEnds(ctx)
	writers := make([]*kgo.Client, *producers)
	for producer := range writers {
		writers[producer] = newClient(kgo.TransactionalID(fmt.Sprintf("transactions-%d-%d", runID, producer)))
	}

	result, last := repeat(len(writers), func(producer, number int) {
		writer, to, value := writers[producer], ends[producer%len(ends)], make([]byte, *recordBytes)
		binary.BigEndian.PutUint32(value, uint32(producer))
		binary.BigEndian.PutUint32(value[4:], uint32(number))
		check("beginning a transaction", writer.BeginTransaction())
		check("writing", writer.ProduceSync(ctx, &kgo.Record{Topic: to.Topic, Partition: to.Partition, Value: value}).FirstErr())
		check("committing a transaction", writer.EndTransaction(ctx, kgo.TryCommit))
	})

	readCommitted(ctx, ends, last)
	return result
}

// Reads every producer's records, which have to be committed and in order, up to its last one.
func readCommitted(ctx context.Context, from []kadm.Offset, last []int) {
	consumer := newClient(kgo.ConsumePartitions(kadm.OffsetsList(from).KOffsets()), kgo.FetchIsolationLevel(kgo.ReadCommitted()))
	defer consumer.Close()
	next := make([]int, len(last))
	for unfinished := len(last); unfinished > 0; {
		fetches := consumer.PollFetches(ctx)
		check("reading", fetches.Err())
		fetches.EachRecord(func(record *kgo.Record) {
			producer, number := binary.BigEndian.Uint32(record.Value), int(binary.BigEndian.Uint32(record.Value[4:]))
			if number != next[producer] {
				fail("read transaction %d of producer %d in place of %d", number, producer, next[producer])
			}
			next[producer]++
			if number == last[producer] {
				unfinished--
			}
		})
	}
}
