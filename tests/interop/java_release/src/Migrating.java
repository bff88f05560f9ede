import java.nio.charset.StandardCharsets;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * An application whose brokers are replaced. It tolerates duplicates, but no failed send or lost message.
 *
 * <pre>java -cp CP Migrating namesrvAddr topic group</pre>
 *
 * It sends until it can read a line. It prints "CONSUMED kind FROM broker" once for each such pair.
 */
public final class Migrating implements TransactionListener {
    private static final String[] KINDS = {"plain", "delayed", "transactional", "retried"};
    private static final int PAUSE_MILLIS = 40;
    private static final int DEADLINE_MILLIS = 240_000;

    private final Set<String> unconsumed = ConcurrentHashMap.newKeySet();
    private final Set<String> printed = ConcurrentHashMap.newKeySet();

    public static void main(String[] args) {
        int exitCode = 0;
        try {
            System.out.println("PASS " + new Migrating().run(args[0], args[1], args[2]) + " messages");
        } catch (Throwable e) {
            System.out.println("FAIL " + e);
            e.printStackTrace();
            exitCode = 1;
        }
        Runtime.getRuntime().halt(exitCode);
    }

    private int run(String namesrv, String topic, String group) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
        consumer.setNamesrvAddr(namesrv);
        // The consumer usually learns of a new broker after the producer, and must not skip its first messages.
        consumer.setPollNameServerInterval(5_000);
        consumer.setHeartbeatBrokerInterval(5_000);
        consumer.setMqClientApiTimeout(DEADLINE_MILLIS);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) ->
            consume(messages.get(0), context.getMessageQueue().getBrokerName()));
        consumer.start();

        TransactionMQProducer producer = new TransactionMQProducer("producer");
        producer.setNamesrvAddr(namesrv);
        producer.setPollNameServerInterval(1_000);
        producer.setMqClientApiTimeout(DEADLINE_MILLIS);
        producer.setSendMsgTimeout(DEADLINE_MILLIS);
        producer.setTransactionListener(this);
        producer.start();
        int count = 0;
        for (; System.in.available() == 0; count++) {
            // Runs of one kind, so that each kind reaches every queue.
            send(producer, topic, KINDS[count / 10 % KINDS.length], count);
            Thread.sleep(PAUSE_MILLIS);
        }
        for (int waited = 0; !unconsumed.isEmpty(); waited += PAUSE_MILLIS) {
            if (waited > DEADLINE_MILLIS) {
                throw new AssertionError("not consumed: " + unconsumed);
            }
            Thread.sleep(PAUSE_MILLIS);
        }
        return count;
    }

    private void send(TransactionMQProducer producer, String topic, String kind, int number) throws Exception {
        String key = kind + "-" + number;
        Message message = new Message(topic, kind, key, key.getBytes(StandardCharsets.UTF_8));
        if (kind.equals("delayed")) {
            message.setDelayTimeLevel(3);
        }
        unconsumed.add(key);
        SendResult result =
            kind.equals("transactional") ? producer.sendMessageInTransaction(message, null) : producer.send(message);
        if (result.getSendStatus() != SendStatus.SEND_OK) {
            throw new AssertionError(key + ": " + result);
        }
    }

    private ConsumeConcurrentlyStatus consume(MessageExt message, String broker) {
        if (message.getTags().equals("retried") && message.getReconsumeTimes() == 0) {
            return ConsumeConcurrentlyStatus.RECONSUME_LATER;
        }
        unconsumed.remove(message.getKeys());
        String line = "CONSUMED " + message.getTags() + " FROM " + broker;
        if (printed.add(line)) {
            System.out.println(line);
        }
        return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
    }

    @Override
    public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
        return LocalTransactionState.COMMIT_MESSAGE;
    }

    @Override
    public LocalTransactionState checkLocalTransaction(MessageExt message) {
        return LocalTransactionState.COMMIT_MESSAGE;
    }
}
