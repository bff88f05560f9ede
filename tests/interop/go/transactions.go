package main

import (
	"context"
	"fmt"
	"strings"

	"github.com/apache/rocketmq-client-go/v2"
	"github.com/apache/rocketmq-client-go/v2/primitive"
	"github.com/apache/rocketmq-client-go/v2/producer"
)

// byBody decides what a message's body says.
type byBody struct{}

func (byBody) ExecuteLocalTransaction(m *primitive.Message) primitive.LocalTransactionState {
	if strings.HasSuffix(string(m.Body), "-when-asked") {
		return primitive.UnknowState
	}
	return decision(m.Body)
}

func (byBody) CheckLocalTransaction(m *primitive.MessageExt) primitive.LocalTransactionState {
	return decision(m.Body)
}

func decision(body []byte) primitive.LocalTransactionState {
	if strings.HasPrefix(string(body), "rollback") {
		return primitive.RollbackMessageState
	}
	return primitive.CommitMessageState
}

// transactions ends count transactions in each of four ways; consumers get the committed half.
func transactions(namesrv, topic string, count int) error {
	p, err := rocketmq.NewTransactionProducer(byBody{}, producer.WithNameServer([]string{namesrv}),
		producer.WithGroupName("go-transactions"), producer.WithInstanceName("transactions"))
	if err != nil {
		return err
	}
	if err = p.Start(); err != nil {
		return err
	}
	defer p.Shutdown()
	begin := func(body string) error {
		_, err := p.SendMessageInTransaction(context.Background(), message(topic, "a", body))
		return err
	}
	for i := 0; i < count; i++ {
		for _, way := range []string{"rollback-%d", "rollback-%d-when-asked", "commit-%d", "commit-%d-when-asked"} {
			if err = begin(fmt.Sprintf(way, i)); err != nil {
				return err
			}
		}
	}
	return consume(namesrv, topic, 2*count, func() error { return begin("again") })
}
