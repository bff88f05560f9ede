import java.nio.charset.StandardCharsets;
import java.util.List;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * A producer and a consumer with tracing enabled: TracedClients namesrvAddr topic group. Each message has a key that says
 * what happens to it. The clients run until a line arrives on stdin.
 */
public final class TracedClients implements TransactionListener {
    public static void main(String[] args) throws Exception {
        System.setProperty("com.rocketmq.recall.default.trace.enable", "true");
        String topic = args[1];
        TransactionMQProducer producer = new TransactionMQProducer("producers", null, true, null);
        producer.setNamesrvAddr(args[0]);
        producer.setMqClientApiTimeout(60_000);
        producer.setSendMsgTimeout(60_000);
        producer.setTransactionListener(new TracedClients());
        producer.start();
        for (String key : List.of("good", "poison", "unwanted")) {
            producer.send(message(topic, key));
        }
        for (LocalTransactionState state : LocalTransactionState.values()) {
            producer.sendMessageInTransaction(message(topic, state.name()), null);
        }
        for (String key : List.of("soon", "later", "recalled")) {
            Message timer = message(topic, key);
            timer.setDelayTimeSec(key.equals("soon") ? 2 : 3600);
            String handle = producer.send(timer).getRecallHandle();
            if (key.equals("recalled")) {
                producer.recallMessage(topic, handle);
            }
        }

        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(args[2], true, null);
        consumer.setNamesrvAddr(args[0]);
        consumer.setMqClientApiTimeout(60_000);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setMaxReconsumeTimes(1);
        consumer.subscribe(topic, "good || poison");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            return messages.get(0).getKeys().equals("poison")
                ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        System.out.println("WANT traces");
        System.in.read();
        Runtime.getRuntime().halt(0);
    }

    private static Message message(String topic, String key) {
        return new Message(topic, key, key, key.getBytes(StandardCharsets.UTF_8));
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        return LocalTransactionState.valueOf(message.getKeys());
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return executeLocalTransaction(message, null);
    }
}
