// Runs the suite's loads on NATS JetStream, with its own client. harness/driver.rs describes the protocol.
package main

import (
	"context"
	"crypto/rand"
	"encoding/binary"
	"errors"
	"fmt"
	"log"
	"net"
	"os"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	connections = 16
	inFlight    = 1024
	// The name of the stream and of its only subject.
	streamName = "bench"
)

var (
	ctx     = context.Background()
	body    = make([]byte, 1024)
	servers = os.Args[2:]
	// Client i sends to stream i modulo the number of streams.
	clients []jetstream.JetStream
	streams = []string{streamName}
	// Each message of a synchronous send begins with its due time, counted from this moment.
	epoch = time.Now()
)

type result struct {
	messages, failed atomic.Int64
	latencies        []time.Duration
}

func must[T any](value T, err error) T {
	if err != nil {
		log.Fatal(err)
	}
	return value
}

func connect(address string) jetstream.JetStream {
	return must(jetstream.New(must(nats.Connect(address))))
}

func main() {
	must(rand.Read(body))
	for range connections {
		clients = append(clients, connect(servers[0]))
	}
	suite := must(net.Dial("tcp", "127.0.0.1:"+os.Args[1]))
	for {
		var load string
		var seconds float64
		var amount int64
		must(fmt.Fscanln(suite, &load, &seconds, &amount))
		var r result
		start := time.Now()
		end := start.Add(time.Duration(seconds * float64(time.Second)))
		switch load {
		case "reset":
			reset()
		case "synchronous":
			r.sendSynchronously(start, end, amount)
		case "saturated":
			r.saturate(end, amount, inFlight/connections)
		case "drain":
			r.drain()
		case "create-groups":
			createGroups(int(amount))
		case "await-groups":
			awaitGroups()
		case "pipelined":
			r.saturate(end, 0, int(amount))
		case "subscribe":
			subscribe()
		case "consumed":
			r.sendAndConsume(start, end, amount)
		case "unsubscribe":
			unsubscribe()
		default:
			log.Fatalf("unknown load %s", load)
		}
		elapsed := time.Since(start)
		slices.Sort(r.latencies)
		must(fmt.Fprintln(suite, r.messages.Load(), r.failed.Load(), int64(elapsed), r.percentile(50), r.percentile(99)))
	}
}

func (r *result) percentile(percent int) int64 {
	if len(r.latencies) == 0 {
		return 0
	}
	return int64(r.latencies[len(r.latencies)*percent/100])
}

func (r *result) record(err error) {
	if err == nil {
		r.messages.Add(1)
	} else if r.failed.Add(1) == 1 {
		log.Print(err)
	}
}

// reset replaces the stream with an empty one.
func reset() {
	if err := clients[0].DeleteStream(ctx, streamName); err != nil && !errors.Is(err, jetstream.ErrStreamNotFound) {
		log.Fatal(err)
	}
	must(clients[0].CreateStream(ctx, jetstream.StreamConfig{Name: streamName, Storage: jetstream.FileStorage}))
}

// sendSynchronously sends on all connections, at a total of rate messages per second, or without pauses if that is 0.
func (r *result) sendSynchronously(start, end time.Time, rate int64) {
	// Each stream has its own share of the schedule, so that a slow one does not get fewer messages.
	sends := make([]atomic.Int64, len(streams))
	var workers sync.WaitGroup
	latencies := make([][]time.Duration, len(clients))
	for index, client := range clients {
		workers.Go(func() {
			stream, body := index%len(streams), slices.Clone(body)
			for {
				due := time.Now()
				if rate > 0 {
					number := int(sends[stream].Add(1)-1)*len(streams) + stream
					due = start.Add(time.Duration(number) * time.Second / time.Duration(rate))
				}
				if due.After(end) {
					return
				}
				// Latency counts from the due time. As in `mqcontainer bench`, oversleeping that time does not count.
				if wait := time.Until(due); wait > 0 {
					time.Sleep(wait)
					due = time.Now()
				}
				binary.BigEndian.PutUint64(body, uint64(due.Sub(epoch)))
				_, err := client.Publish(ctx, streams[stream], body)
				r.record(err)
				latencies[index] = append(latencies[index], time.Since(due))
			}
		})
	}
	workers.Wait()
	r.latencies = slices.Concat(latencies...)
}

// saturate keeps window messages in flight on each connection until end, or until it has sent limit messages unless
// that is 0.
func (r *result) saturate(end time.Time, limit int64, window int) {
	var sent atomic.Int64
	hasMore := func() bool { return (limit == 0 || sent.Add(1) <= limit) && time.Now().Before(end) }
	var workers sync.WaitGroup
	for index, client := range clients {
		workers.Go(func() { r.saturateConnection(client, streams[index%len(streams)], window, hasMore) })
	}
	workers.Wait()
}

func (r *result) saturateConnection(client jetstream.JetStream, stream string, window int, hasMore func() bool) {
	// Two further sends are in flight: the one that is being queued and the one that is being awaited.
	pending := make(chan jetstream.PubAckFuture, window-2)
	go func() {
		for hasMore() {
			pending <- must(client.PublishAsync(stream, body))
		}
		close(pending)
	}()
	for send := range pending {
		select {
		case <-send.Ok():
			r.record(nil)
		case err := <-send.Err():
			r.record(err)
		}
	}
}

// drain reads the whole stream with a pull consumer that acknowledges nothing, which costs the server least.
func (r *result) drain() {
	config := jetstream.ConsumerConfig{AckPolicy: jetstream.AckNonePolicy}
	consumer := must(clients[0].CreateConsumer(ctx, streamName, config))
	messages := must(consumer.Messages(jetstream.PullMaxMessages(inFlight)))
	defer messages.Stop()
	for range consumer.CachedInfo().NumPending {
		must(messages.Next())
		r.record(nil)
	}
}
