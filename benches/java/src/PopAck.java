import java.util.List;
import java.util.concurrent.Semaphore;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

/** A push consumer that pops, fed with batches so that sending costs little: PopAck namesrv warmupSeconds seconds. */
public final class PopAck {
    private static final String TOPIC = "bench-pop";
    private static final int BATCH = 64;
    private static final int BACKLOG = 4096;
    /** The least that the client takes: what a broker does when that time is over is to fall into the measurement. */
    private static final int INVISIBLE_MILLIS = 5000;

    public static void main(String[] args) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(TOPIC);
        producer.setNamesrvAddr(args[0]);
        producer.setSendMsgTimeout(30_000);
        producer.start();
        byte[] body = new byte[1024];
        new java.util.Random(1).nextBytes(body);
        producer.send(new Message(TOPIC, body));

        Semaphore room = new Semaphore(BACKLOG);
        AtomicLong consumed = new AtomicLong();
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(TOPIC);
        consumer.setNamesrvAddr(args[0]);
        consumer.setClientRebalance(false);
        consumer.setPopInvisibleTime(INVISIBLE_MILLIS);
        consumer.setPopThresholdForQueue(BACKLOG);
        consumer.subscribe(TOPIC, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            consumed.addAndGet(messages.size());
            room.release(messages.size());
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        new Thread(() -> feed(producer, body, room)).start();
        while (consumed.get() == 0) {
            Thread.sleep(100);
        }
        Thread.sleep(Long.parseLong(args[1]) * 1000);
        long before = consumed.get();
        System.out.println("begin");
        Thread.sleep(Long.parseLong(args[2]) * 1000);
        System.out.println("end " + (consumed.get() - before));
        Runtime.getRuntime().halt(0);
    }

    private static void feed(DefaultMQProducer producer, byte[] body, Semaphore room) {
        while (true) {
            room.acquireUninterruptibly(BATCH);
            List<Message> batch = Stream.generate(() -> new Message(TOPIC, body)).limit(BATCH).toList();
            try {
                producer.send(batch);
            } catch (Exception refused) {
                System.err.println(refused.getMessage());
                room.release(BATCH);
            }
        }
    }
}
