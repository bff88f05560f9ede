// The loads of the parts `groups` and `durable`. Each group is a stream with a replica on every server.
// A server's name is its index.

package main

import (
	"context"
	"encoding/binary"
	"fmt"
	"log"
	"strconv"
	"sync"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

const (
	consumerName = "live"
	// A cluster does not respond to some requests while it elects a leader.
	attemptTimeout = 2 * time.Second
	retryTimeout   = 2 * time.Minute
)

var (
	consumerClients []jetstream.JetStream
	// The latency of each message that the consumers have received during the current load.
	received struct {
		sync.Mutex
		latencies []time.Duration
	}
)

// retry repeats attempt until it succeeds, and ends the program if that takes too long.
func retry(pause time.Duration, attempt func(context.Context) error) {
	for start := time.Now(); ; time.Sleep(pause) {
		ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
		err := attempt(ctx)
		cancel()
		if err == nil {
			return
		}
		if time.Since(start) > retryTimeout {
			log.Fatal(err)
		}
	}
}

// forEachGroup runs attempt for all groups concurrently, until it has succeeded for each.
func forEachGroup(attempt func(ctx context.Context, group int) error) {
	var workers sync.WaitGroup
	for group := range streams {
		workers.Go(func() {
			retry(250*time.Millisecond, func(ctx context.Context) error { return attempt(ctx, group) })
		})
	}
	workers.Wait()
}

func closeAll(clients []jetstream.JetStream) {
	for _, client := range clients {
		client.Conn().Close()
	}
}

// createGroups creates the streams in a new cluster, and connects each producer to the planned leader of its stream.
func createGroups(count int) {
	closeAll(clients)
	clients, streams = nil, nil
	for group := range count {
		streams = append(streams, fmt.Sprint(streamName, group))
	}
	for index := range count * max(1, connections/count) {
		clients = append(clients, connect(servers[index%count%len(servers)]))
	}
	forEachGroup(func(ctx context.Context, group int) error {
		config := jetstream.StreamConfig{Name: streams[group], Storage: jetstream.FileStorage, Replicas: len(servers)}
		_, err := clients[group].CreateStream(ctx, config)
		return err
	})
}

// awaitGroups moves each stream's leader to its planned server, and waits until all replicas are current.
func awaitGroups() {
	forEachGroup(func(ctx context.Context, group int) error {
		client, name, planned := clients[group], streams[group], strconv.Itoa(group%len(servers))
		stream, err := client.Stream(ctx, name)
		if err != nil {
			return err
		}
		cluster := stream.CachedInfo().Cluster
		for _, replica := range cluster.Replicas {
			if !replica.Current {
				return fmt.Errorf("the replica of %s on server %s is not current", name, replica.Name)
			}
		}
		if cluster.Leader == planned {
			return nil
		}
		request := fmt.Appendf(nil, `{"placement": {"preferred": %q}}`, planned)
		if _, err := client.Conn().RequestWithContext(ctx, "$JS.API.STREAM.LEADER.STEPDOWN."+name, request); err != nil {
			return err
		}
		return fmt.Errorf("server %q leads %s instead of server %q", cluster.Leader, name, planned)
	})
}

// subscribe starts a pull consumer for each stream, connected to the server that runs it. It acknowledges nothing and
// its state is not replicated, which costs the servers least.
func subscribe() {
	config := jetstream.ConsumerConfig{
		Durable:       consumerName,
		DeliverPolicy: jetstream.DeliverNewPolicy,
		AckPolicy:     jetstream.AckNonePolicy,
		Replicas:      1,
		MemoryStorage: true,
	}
	for group, name := range streams {
		server := must(clients[group].CreateConsumer(ctx, name, config)).CachedInfo().Cluster.Leader
		client := connect(servers[must(strconv.Atoi(server))])
		consumerClients = append(consumerClients, client)
		must(must(client.Consumer(ctx, name, consumerName)).Consume(receive))
	}
}

func receive(message jetstream.Msg) {
	latency := time.Since(epoch) - time.Duration(binary.BigEndian.Uint64(message.Data()))
	received.Lock()
	defer received.Unlock()
	received.latencies = append(received.latencies, latency)
}

func unsubscribe() {
	closeAll(consumerClients)
	consumerClients = nil
	for group, name := range streams {
		if err := clients[group].DeleteConsumer(ctx, name, consumerName); err != nil {
			log.Fatal(err)
		}
	}
}

// sendAndConsume sends synchronously, waits until the consumers have every message, and reports their latencies.
func (r *result) sendAndConsume(start, end time.Time, rate int64) {
	r.sendSynchronously(start, end, rate)
	retry(time.Millisecond, func(context.Context) error {
		received.Lock()
		defer received.Unlock()
		if missing := int(r.messages.Load()) - len(received.latencies); missing > 0 {
			return fmt.Errorf("the consumers have not received %d messages", missing)
		}
		r.latencies, received.latencies = received.latencies, nil
		return nil
	})
}
