package main

import (
	"context"
	"fmt"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// steady is an application with default settings that tolerates no failed send, lost message or duplicate. The name is
// that of its topic, group and user. It prints "WANT restarts", and sends until it can read a line.
func steady(namesrv, name, password string) {
	servers, keys := strings.Split(namesrv, ";"), primitive.Credentials{AccessKey: name, SecretKey: password}
	seen := &received{times: map[string]int{}}
	reader, err := rocketmq.NewPushConsumer(consumer.WithNameServer(servers), consumer.WithGroupName(name),
		consumer.WithInstance(instanceName()), consumer.WithCredentials(keys),
		consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	check(err)
	check(reader.Subscribe(name, consumer.MessageSelector{}, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, m := range messages {
			if seen.add(string(m.Body)) > 1 {
				fmt.Println("FAIL", name, "at", time.Now(), "duplicate of", string(m.Body))
			}
		}
		return consumer.ConsumeSuccess, nil
	}))
	check(reader.Start())
	sender, err := rocketmq.NewProducer(producer.WithNameServer(servers), producer.WithGroupName(name),
		producer.WithInstanceName(instanceName()), producer.WithCredentials(keys))
	check(err)
	check(sender.Start())
	check(send(sender, name, "a", "first"))
	seen.await("first", 1)

	var isDone atomic.Bool
	go func() {
		fmt.Println("WANT restarts")
		_, err := os.Stdin.Read(make([]byte, 1))
		check(err)
		isDone.Store(true)
	}()
	var acknowledged []string
	for number := 0; !isDone.Load(); number++ {
		body := strconv.Itoa(number)
		if err := send(sender, name, "a", body); err != nil {
			fmt.Println("FAIL", name, "at", time.Now(), err)
		} else {
			acknowledged = append(acknowledged, body)
		}
		time.Sleep(150 * time.Millisecond)
	}
	for _, body := range acknowledged {
		seen.await(body, 1)
	}
	fmt.Println("PASS", name, "consumed all", len(acknowledged), "messages")
}
