import java.time.Duration;
import java.util.Map;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.SimpleConsumer;
import org.apache.rocketmq.client.apis.producer.Producer;

/** Loads with RocketMQ's gRPC client. The suite has created the topic, and a consumer group of the same name. */
public final class GrpcDriver extends Driver {
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();
    private static final int MESSAGES_PER_RECEIVE = 32;

    private final String topic;
    private final Producer producer;
    private final SimpleConsumer consumer;
    private final AtomicLong backlog = new AtomicLong();

    public static void main(String[] arguments) throws Exception {
        new GrpcDriver(arguments[1], arguments[2]).serve(arguments[0]);
    }

    private GrpcDriver(String address, String topic) throws Exception {
        this.topic = topic;
        ClientConfiguration proxy = ClientConfiguration.newBuilder()
            .setEndpoints(address).enableSsl(false).setRequestTimeout(Duration.ofSeconds(30)).build();
        producer = PROVIDER.newProducerBuilder().setClientConfiguration(proxy).setTopics(topic).build();
        consumer = PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(proxy).setConsumerGroup(topic)
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL))
            .setAwaitDuration(Duration.ofSeconds(5)).build();
    }

    @Override
    void run(String load, double seconds, long amount) throws Exception {
        switch (load) {
            case "synchronous" -> repeat(seconds, amount, thread -> send());
            case "receive" -> repeat(seconds, 0, thread -> receive());
            default -> throw new IllegalArgumentException(load);
        }
    }

    private int send() throws Exception {
        producer.send(PROVIDER.newMessageBuilder().setTopic(topic).setBody(BODY).build());
        backlog.incrementAndGet();
        return 1;
    }

    private int receive() throws Exception {
        // The last messages stay, so that no thread waits in a long poll.
        if (backlog.get() < 2 * THREADS * MESSAGES_PER_RECEIVE) {
            return -1;
        }
        var received = consumer.receive(MESSAGES_PER_RECEIVE, Duration.ofSeconds(30));
        backlog.addAndGet(-received.size());
        for (var message : received) {
            consumer.ack(message);
        }
        return received.size();
    }
}
