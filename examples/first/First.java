import java.util.concurrent.CountDownLatch;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.*;
import org.apache.rocketmq.client.producer.*;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/** Sends eight messages and reads them, as any application of RocketMQ does. */
public class First {
    private static final String NAMESRV = "127.0.0.1:9876";
    private static final int MESSAGES = 8;

    public static void main(String[] arguments) throws Exception {
        send();
        consume();
    }

    private static void send() throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("producers");
        producer.setNamesrvAddr(NAMESRV);
        producer.setSendMsgTimeout(30_000); // the first send includes the start of a cold virtual machine
        producer.start();
        try {
            for (int i = 0; i < MESSAGES; i++) {
                SendResult sent = producer.send(new Message("hello", ("world " + i).getBytes()));
                System.out.println(sent.getSendStatus() + " " + sent.getMessageQueue());
            }
        } finally {
            producer.shutdown(); // its threads would keep the program running
        }
    }

    private static void consume() throws Exception {
        CountDownLatch left = new CountDownLatch(MESSAGES);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("consumers");
        consumer.setNamesrvAddr(NAMESRV);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe("hello", "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (Message message : messages) {
                System.out.println(new String(message.getBody()) + " from " + context.getMessageQueue().getBrokerName());
                left.countDown();
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        left.await();
        consumer.shutdown();
    }
}
