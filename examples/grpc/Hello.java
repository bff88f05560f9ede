import static java.nio.charset.StandardCharsets.UTF_8;

import java.time.Duration;
import java.util.Map;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.*;
import org.apache.rocketmq.client.apis.message.*;
import org.apache.rocketmq.client.apis.producer.*;

/** Sends a message and reads it with RocketMQ 5's gRPC client, which knows only the Proxy's address. */
public class Hello {
    private static final String PROXY = "127.0.0.1:8081";
    private static final String TOPIC = "greetings";

    public static void main(String[] arguments) throws Exception {
        ClientServiceProvider provider = ClientServiceProvider.loadService();
        ClientConfiguration proxy = ClientConfiguration.newBuilder()
            .setEndpoints(PROXY).setRequestTimeout(Duration.ofSeconds(30)).build();

        try (Producer producer = provider.newProducerBuilder().setClientConfiguration(proxy).setTopics(TOPIC).build()) {
            Message message = provider.newMessageBuilder().setTopic(TOPIC).setBody("hello, gRPC".getBytes(UTF_8)).build();
            System.out.println("sent " + producer.send(message).getMessageId());
        }

        try (SimpleConsumer consumer = provider.newSimpleConsumerBuilder().setClientConfiguration(proxy)
            .setConsumerGroup("readers").setSubscriptionExpressions(Map.of(TOPIC, FilterExpression.SUB_ALL))
            .setAwaitDuration(Duration.ofSeconds(5)).build()) {
            for (boolean waiting = true; waiting; ) {
                for (MessageView message : consumer.receive(16, Duration.ofSeconds(30))) {
                    System.out.println("received " + message.getMessageId() + ": " + UTF_8.decode(message.getBody()));
                    consumer.ack(message);
                    waiting = false;
                }
            }
        }
    }
}
