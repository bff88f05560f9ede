import java.io.Closeable;
import java.io.IOException;
import java.time.Duration;
import java.util.Map;
import java.util.function.Consumer;
import org.apache.rocketmq.client.apis.ClientConfiguration;
import org.apache.rocketmq.client.apis.ClientServiceProvider;
import org.apache.rocketmq.client.apis.consumer.ConsumeResult;
import org.apache.rocketmq.client.apis.consumer.FilterExpression;
import org.apache.rocketmq.client.apis.consumer.PushConsumer;
import org.apache.rocketmq.client.apis.producer.Producer;

/** An application with RocketMQ's gRPC client. A server's address is that of its Proxy. */
public final class GrpcApplicationDriver extends ApplicationDriver {
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();

    public static void main(String[] arguments) {
        new GrpcApplicationDriver().serve(arguments[0]);
    }

    @Override
    Clients connect(String address, String topic) throws Exception {
        ClientConfiguration proxy = ClientConfiguration.newBuilder()
            .setEndpoints(address).enableSsl(false).setRequestTimeout(Duration.ofSeconds(30)).build();
        Producer producer = PROVIDER.newProducerBuilder().setClientConfiguration(proxy).setTopics(topic).build();
        return new Clients() {
            private PushConsumer consumer;

            @Override
            public void send(byte[] body, Consumer<Throwable> done) {
                producer.sendAsync(PROVIDER.newMessageBuilder().setTopic(topic).setBody(body).build())
                    .whenComplete((receipt, error) -> done.accept(error));
            }

            @Override
            public void ensureConsumer() throws Exception {
                if (consumer == null) {
                    consumer = startConsumer(proxy, topic);
                }
            }

            @Override
            public void close() {
                if (consumer != null) {
                    closeInBackground(consumer);
                }
                closeInBackground(producer);
            }
        };
    }

    private PushConsumer startConsumer(ClientConfiguration proxy, String topic) throws Exception {
        return PROVIDER.newPushConsumerBuilder().setClientConfiguration(proxy).setConsumerGroup(topic)
            .setSubscriptionExpressions(Map.of(topic, FilterExpression.SUB_ALL))
            .setMessageListener(message -> {
                onDelivery(message.getBody());
                return ConsumeResult.SUCCESS;
            })
            .build();
    }

    /** A consumer closes only when its long polls have ended. */
    private static void closeInBackground(Closeable client) {
        new Thread(() -> {
            try {
                client.close();
            } catch (IOException error) {
                error.printStackTrace();
            }
        }).start();
    }
}
