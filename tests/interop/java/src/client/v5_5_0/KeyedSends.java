import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.atomic.AtomicInteger;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Sends by key, and fails if a key's queue ever changes. Each NameServer has a producer that polls only it.
 *
 * <pre>java -cp CP KeyedSends namesrvAddr topic</pre>
 *
 * Prints "WANT kill" and "WANT restart", and waits for a line after each.
 */
public final class KeyedSends {
    private static final int KEYS = 8;
    /** Short enough for a producer to fetch its route during the quickest election. */
    private static final int ROUTE_INTERVAL_MILLIS = 10;
    private static final int PAUSE_MILLIS = 10;
    private static final int DEADLINE_SECONDS = 120;
    private static final Env ENV = new Env("keyed");
    private static final BufferedReader INPUT = new BufferedReader(new InputStreamReader(System.in));
    private static final Map<Object, MessageQueue> QUEUES = new ConcurrentHashMap<>();

    public static void main(String[] args) {
        try {
            List<AtomicInteger> streaks = new ArrayList<>();
            for (String namesrv : args[0].split(";")) {
                streaks.add(startProducer(namesrv, args[1]));
            }
            awaitAllKeys(streaks, streaks.size());
            step("kill");
            // One producer has lost its NameServer, and cannot learn of the new master.
            awaitAllKeys(streaks, streaks.size() - 1);
            step("restart");
            awaitAllKeys(streaks, streaks.size());
            Runtime.getRuntime().halt(0);
        } catch (Throwable e) {
            fail(e);
        }
    }

    /** Returns the producer's number of consecutive successful sends. */
    private static AtomicInteger startProducer(String namesrv, String topic) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("keyed");
        producer.setNamesrvAddr(namesrv);
        producer.setInstanceName(UUID.randomUUID().toString());
        producer.setPollNameServerInterval(ROUTE_INTERVAL_MILLIS);
        producer.start();
        ENV.eventually("a first send", DEADLINE_SECONDS, () -> isSent(producer, topic, 0));
        AtomicInteger streak = new AtomicInteger();
        new Thread(() -> {
            try {
                for (int key = 0; ; key = (key + 1) % KEYS) {
                    boolean isSent = isSent(producer, topic, key);
                    streak.updateAndGet(count -> isSent ? count + 1 : 0);
                    Thread.sleep(PAUSE_MILLIS);
                }
            } catch (InterruptedException e) {
                fail(e);
            }
        }).start();
        return streak;
    }

    private static boolean isSent(DefaultMQProducer producer, String topic, int key) {
        try {
            Message message = new Message(topic, new byte[10]);
            return producer.send(message, KeyedSends::select, key).getSendStatus() == SendStatus.SEND_OK;
        } catch (Exception e) {
            // Without any queue, the client does not call the selector. Key 0 may be sent before the first route.
            if (key > 0 && String.valueOf(e.getMessage()).contains("No route info")) {
                fail(e);
            }
            return false;
        }
    }

    private static MessageQueue select(List<MessageQueue> queues, Message message, Object key) {
        MessageQueue queue = queues.get((Integer) key % queues.size());
        MessageQueue first = QUEUES.computeIfAbsent(key, unused -> queue);
        if (!first.equals(queue)) {
            fail(new AssertionError("key " + key + " moved from " + first + " to " + queue));
        }
        return queue;
    }

    private static void awaitAllKeys(List<AtomicInteger> streaks, int producers) throws Exception {
        streaks.forEach(streak -> streak.set(0));
        ENV.eventually(producers + " producers send every key", DEADLINE_SECONDS,
            () -> streaks.stream().filter(streak -> streak.get() > KEYS).count() >= producers);
    }

    private static void step(String name) throws Exception {
        System.out.println("WANT " + name);
        INPUT.readLine();
    }

    private static void fail(Throwable cause) {
        cause.printStackTrace();
        Runtime.getRuntime().halt(1);
    }
}
