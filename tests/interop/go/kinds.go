package main

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/admin"
	"github.com/apache/rocketmq-client-go/v2/consumer"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// kinds filters by SQL92, asks for a reply and leaves traces. The clients end with the process.
func kinds(namesrv, topic string, count int) error {
	return errors.Join(sql92(namesrv, topic+"Sql", count), reply(namesrv, topic+"Reply"), trace(namesrv, topic+"Trace"))
}

func startProducer(namesrv, name string, more ...producer.Option) (rocketmq.Producer, error) {
	p, err := rocketmq.NewProducer(append(more, producer.WithNameServer([]string{namesrv}), producer.WithGroupName(name),
		producer.WithInstanceName(name), producer.WithSendMsgTimeout(time.Minute))...)
	if err != nil {
		return nil, err
	}
	return p, p.Start()
}

// awaitRoute waits for the NameServer: a consumer of a topic that it does not know yet does not start.
func awaitRoute(namesrv, topic string) error {
	a, err := admin.NewAdmin(admin.WithResolver(primitive.NewPassthroughResolver([]string{namesrv})))
	if err != nil {
		return err
	}
	for deadline := time.Now().Add(90 * time.Second); ; time.Sleep(50 * time.Millisecond) {
		if _, err = a.FetchPublishMessageQueues(context.Background(), topic); err == nil || time.Now().After(deadline) {
			return err
		}
	}
}

// listen hands each message of a topic to take.
func listen(namesrv, topic string, selector consumer.MessageSelector, take func(*primitive.MessageExt)) error {
	if err := awaitRoute(namesrv, topic); err != nil {
		return err
	}
	c, err := rocketmq.NewPushConsumer(consumer.WithNameServer([]string{namesrv}), consumer.WithGroupName("go-"+topic),
		consumer.WithInstance("of-"+topic), consumer.WithConsumeFromWhere(consumer.ConsumeFromFirstOffset))
	if err != nil {
		return err
	}
	err = c.Subscribe(topic, selector, func(_ context.Context, messages ...*primitive.MessageExt) (consumer.ConsumeResult, error) {
		for _, m := range messages {
			take(m)
		}
		return consumer.ConsumeSuccess, nil
	})
	if err != nil {
		return err
	}
	return c.Start()
}

func sql92(namesrv, topic string, count int) error {
	p, err := startProducer(namesrv, topic)
	for n := 0; n < 3*count && err == nil; n++ {
		m := message(topic, "a", fmt.Sprint(n))
		m.WithProperty("n", fmt.Sprint(n))
		_, err = p.SendSync(context.Background(), m)
	}
	if err != nil {
		return err
	}
	seen := &received{times: map[string]int{}}
	last := consumer.MessageSelector{Type: consumer.SQL92, Expression: fmt.Sprint("sender = 'go' AND n >= ", 2*count)}
	if err = listen(namesrv, topic, last, func(m *primitive.MessageExt) { seen.add(string(m.Body)) }); err != nil {
		return err
	}
	err = seen.wait(count, count)
	for n := 2 * count; n < 3*count && err == nil; n++ {
		if seen.add(fmt.Sprint(n)) != 2 {
			err = fmt.Errorf("another message came in the place of %d", n)
		}
	}
	return err
}

func reply(namesrv, topic string) error {
	p, err := startProducer(namesrv, topic)
	if err == nil {
		err = send(p, topic, "b", "makes the topic")
	}
	if err != nil {
		return err
	}
	err = listen(namesrv, topic, consumer.MessageSelector{Type: consumer.TAG, Expression: "a"}, func(m *primitive.MessageExt) {
		// The broker finds who asks only after that one's heartbeat, which this client may send after the question.
		for ; ; time.Sleep(100 * time.Millisecond) {
			answer, err := consumer.CreateReplyMessage(m, nil)
			if err != nil {
				fmt.Println("FAIL go", err)
				return
			}
			// CreateReplyMessage drops the body that it is given.
			answer.Body = append([]byte("re: "), m.Body...)
			if _, err = p.SendSync(context.Background(), answer); err == nil {
				return
			}
		}
	})
	if err != nil {
		return err
	}
	answer, err := p.Request(context.Background(), 90*time.Second, message(topic, "a", "question"))
	if err == nil && string(answer.Body) != "re: question" {
		return fmt.Errorf("the answer is %q", answer.Body)
	}
	return err
}

func trace(namesrv, topic string) error {
	config := &primitive.TraceConfig{Access: primitive.Local, NamesrvAddrs: []string{namesrv}}
	p, err := startProducer(namesrv, topic, producer.WithTrace(config))
	if err != nil {
		return err
	}
	sent, err := p.SendSync(context.Background(), message(topic, "a", "traced"))
	if err != nil {
		return err
	}
	seen := &received{times: map[string]int{}}
	err = listen(namesrv, "RMQ_SYS_TRACE_TOPIC", consumer.MessageSelector{}, func(m *primitive.MessageExt) {
		if body := string(m.Body); strings.HasPrefix(body, "Pub") && strings.Contains(body, sent.MsgID) {
			seen.add(body)
		}
	})
	if err != nil {
		return err
	}
	return seen.wait(1, 1)
}
