import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.Set;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * Sends messages with the stock remoting client until its input ends, and then consumes all that were acknowledged.
 *
 * <p>Arguments: NAMESRV TOPIC [USER PASSWORD]. Each input line is a number N. The program prints "acknowledged" once N
 * different broker names have each acknowledged a message that was sent after that line, with the longest time
 * between two acknowledgements since its last report. The property routeRefreshMillis configures the producer.
 */
public class RemotingClient {
    /** The default of 30 seconds would only make the test wait longer after a failover. */
    private static final int CONSUMER_ROUTE_REFRESH_MILLIS = 1000;

    private static final Set<String> unconsumed = ConcurrentHashMap.newKeySet();
    private static volatile Set<String> acknowledgingBrokers = ConcurrentHashMap.newKeySet();
    private static final AtomicLong longestPauseNanos = new AtomicLong();
    private static long lastAcknowledgedAt = System.nanoTime();

    public static void main(String[] arguments) throws Exception {
        RPCHook signer =
            arguments.length > 2 ? new AclClientRPCHook(new SessionCredentials(arguments[2], arguments[3])) : null;
        produce(arguments[0], arguments[1], signer);
        consume(arguments[0], arguments[1], signer);
        System.exit(0);
    }

    private static void produce(String namesrv, String topic, RPCHook signer) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("producers", signer);
        producer.setNamesrvAddr(namesrv);
        producer.setPollNameServerInterval(Integer.getInteger("routeRefreshMillis", producer.getPollNameServerInterval()));
        producer.start();
        var sender = Executors.newSingleThreadScheduledExecutor();
        sender.scheduleWithFixedDelay(() -> send(producer, topic), 0, 20, TimeUnit.MILLISECONDS);
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            acknowledgingBrokers = ConcurrentHashMap.newKeySet();
            while (acknowledgingBrokers.size() < Integer.parseInt(line)) {
                Thread.sleep(20);
            }
            long pause = TimeUnit.NANOSECONDS.toMillis(longestPauseNanos.getAndSet(0));
            System.out.println("acknowledged; longest pause " + pause + " ms");
        }
        sender.shutdown();
        sender.awaitTermination(1, TimeUnit.DAYS);
        producer.shutdown();
    }

    private static void send(DefaultMQProducer producer, String topic) {
        Set<String> brokers = acknowledgingBrokers;
        String body = UUID.randomUUID().toString();
        try {
            SendResult result = producer.send(new Message(topic, body.getBytes(UTF_8)));
            if (result.getSendStatus() == SendStatus.SEND_OK) {
                long now = System.nanoTime();
                longestPauseNanos.accumulateAndGet(now - lastAcknowledgedAt, Math::max);
                lastAcknowledgedAt = now;
                unconsumed.add(body);
                brokers.add(result.getMessageQueue().getBrokerName());
            }
        } catch (Exception error) {
            System.out.println("send failed: " + error);
        }
    }

    private static void consume(String namesrv, String topic, RPCHook signer) throws Exception {
        int acknowledged = unconsumed.size();
        DefaultMQPushConsumer consumer = null;
        while (consumer == null) {
            try {
                consumer = startConsumer(namesrv, topic, signer);
            } catch (IllegalStateException error) {
                // The client picks a NameServer at random, and fails to start if that one is on the crashed node.
                System.out.println("start failed: " + error);
            }
        }
        while (!unconsumed.isEmpty()) {
            System.out.println("waiting for " + unconsumed.size() + " of " + acknowledged + " messages");
            Thread.sleep(500);
        }
        consumer.shutdown();
        System.out.println("consumed all " + acknowledged + " messages");
    }

    private static DefaultMQPushConsumer startConsumer(String namesrv, String topic, RPCHook signer) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("group-" + UUID.randomUUID(), signer);
        consumer.setNamesrvAddr(namesrv);
        consumer.setPollNameServerInterval(CONSUMER_ROUTE_REFRESH_MILLIS);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            messages.forEach(message -> unconsumed.remove(new String(message.getBody(), UTF_8)));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }
}
