import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Transactions that are committed at once: Commit namesrv warmupSeconds seconds. What consumers could read is counted. */
public final class Commit implements TransactionListener {
    private static final String TOPIC = "bench-transactions";
    private static final int THREADS = 32;

    public static void main(String[] args) throws Exception {
        TransactionMQProducer producer = new TransactionMQProducer("bench-transactions");
        producer.setNamesrvAddr(args[0]);
        producer.setSendMsgTimeout(30_000);
        producer.setTransactionListener(new Commit());
        producer.start();
        byte[] body = new byte[1024];
        new java.util.Random(1).nextBytes(body);
        producer.send(new Message(TOPIC, body));
        for (int i = 0; i < THREADS; i++) {
            new Thread(() -> sendForEver(producer, body)).start();
        }
        Thread.sleep(Long.parseLong(args[1]) * 1000);
        long before = readable(producer);
        System.out.println("begin");
        Thread.sleep(Long.parseLong(args[2]) * 1000);
        System.out.println("end " + (readable(producer) - before));
        Runtime.getRuntime().halt(0);
    }

    private static void sendForEver(TransactionMQProducer producer, byte[] body) {
        while (true) {
            try {
                producer.sendMessageInTransaction(new Message(TOPIC, body), null);
            } catch (Exception refused) {
                System.err.println(refused.getMessage());
            }
        }
    }

    private static long readable(TransactionMQProducer producer) {
        try {
            long sum = 0;
            for (var queue : producer.fetchPublishMessageQueues(TOPIC)) {
                sum += producer.maxOffset(queue);
            }
            return sum;
        } catch (Exception e) {
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
            throw new IllegalStateException(e);
        }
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
