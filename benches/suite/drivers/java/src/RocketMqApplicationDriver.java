import java.nio.ByteBuffer;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/** An application with RocketMQ's remoting client. A server's address is that of its NameServer. */
public final class RocketMqApplicationDriver extends ApplicationDriver {
    public static void main(String[] arguments) {
        new RocketMqApplicationDriver().serve(arguments[0]);
    }

    @Override
    Clients connect(String namesrv, String topic) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(topic);
        producer.setNamesrvAddr(namesrv);
        producer.setSendMsgTimeout(30_000);
        producer.setMqClientApiTimeout(30_000);
        producer.start();
        return new Clients() {
            private DefaultMQPushConsumer consumer;

            @Override
            public void send(byte[] body, Consumer<Throwable> done) throws Exception {
                producer.send(new Message(topic, body), new SendCallback() {
                    @Override
                    public void onSuccess(SendResult result) {
                        done.accept(null);
                    }

                    @Override
                    public void onException(Throwable error) {
                        done.accept(error);
                    }
                });
            }

            @Override
            public void ensureConsumer() throws Exception {
                if (consumer == null) {
                    consumer = startConsumer(namesrv, topic);
                }
            }

            @Override
            public void close() {
                if (consumer != null) {
                    consumer.shutdown();
                }
                producer.shutdown();
            }
        };
    }

    /** By default, the consumer assigns the queues itself, so it pulls whatever the broker's request mode is. */
    private DefaultMQPushConsumer startConsumer(String namesrv, String topic) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(topic);
        consumer.setNamesrvAddr(namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (received, context) -> {
            received.forEach(message -> onDelivery(ByteBuffer.wrap(message.getBody())));
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }
}
