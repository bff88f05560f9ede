import java.nio.ByteBuffer;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.BitSet;
import java.util.List;
import java.util.Locale;
import java.util.UUID;
import java.util.concurrent.atomic.AtomicLong;
import java.util.stream.Stream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Measures the longest time for which a queue delivers nothing new to a group of push consumers, around one event.
 *
 * <pre>java -cp CP ConsumerPause namesrvAddr loadBalancer topic heartbeatMillis</pre>
 *
 * Prints "WANT event" and waits for a line. Once all groups have caught up, it prints FIGURES and a table cell for each setup.
 * It fails if a group misses a message, gets one that its filter excludes, or breaks the order that it asked for.
 */
public final class ConsumerPause {
    /** The number of Proxies, of queues, and of consumers in each setup. One consumer of each setup loses its Proxy. */
    private static final int WIDTH = 3;
    private static final int PAUSE_MILLIS = 50;
    /** The number of further messages in each queue after which the groups count as running. It outlasts a rebalance. */
    private static final int STEADY_MESSAGES = 60;
    private static final int DEADLINE_SECONDS = 240;
    private static final String TAG = "wanted";
    private static final Env ENV = new Env("pause");

    private static String balancer;
    private static String topic;
    private static int heartbeatMillis;
    /** Every queue has the messages with lower numbers. */
    private static volatile int sent;
    /** The consumers' pauses include those of the producer. */
    private static final AtomicLong LONGEST_ROUND = new AtomicLong();

    private final List<BitSet> received = Stream.generate(BitSet::new).limit(WIDTH).toList();
    private final long[] lastProgress = new long[WIDTH];
    private final int[] lastMember = new int[WIDTH];
    private final List<String> faults = new ArrayList<>();
    private final int members;
    private final boolean isOrderly;
    private long longestGap;
    private int duplicates;

    public static void main(String[] args) {
        int status = 1;
        try {
            balancer = args[1];
            topic = args[2];
            heartbeatMillis = Integer.parseInt(args[3]);
            measure();
            status = 0;
        } catch (Throwable e) {
            e.printStackTrace();
        }
        System.out.flush();
        Runtime.getRuntime().halt(status);
    }

    private static void measure() throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer("pause");
        producer.setNamesrvAddr(balancer);
        producer.start();
        List<MessageQueue> queues = producer.fetchPublishMessageQueues(topic);
        List<ConsumerPause> alone = new ArrayList<>();
        for (int number = 0; number < WIDTH; number++) {
            alone.add(new ConsumerPause(1, false, MessageSelector.bySql("TAGS = '" + TAG + "'")));
        }
        ConsumerPause concurrent = new ConsumerPause(WIDTH, false, MessageSelector.byTag(TAG));
        ConsumerPause orderly = new ConsumerPause(WIDTH, true, MessageSelector.byTag(TAG));
        List<List<ConsumerPause>> setups = List.of(alone, List.of(concurrent), List.of(orderly));
        List<ConsumerPause> all = setups.stream().flatMap(List::stream).toList();
        new Thread(() -> keepSending(producer, queues)).start();
        awaitSteady(all);
        all.forEach(ConsumerPause::resetFigures);
        LONGEST_ROUND.set(0);
        System.out.println("WANT event");
        System.in.read();
        awaitSteady(all);
        for (ConsumerPause group : all) {
            group.checkFaults();
        }
        String cells = String.join(" | ", setups.stream().map(ConsumerPause::cell).toList());
        System.out.printf(Locale.ROOT, "FIGURES %s | %.1f s%n", cells, LONGEST_ROUND.get() / 1e9);
    }

    private ConsumerPause(int members, boolean isOrderly, MessageSelector selector) throws Exception {
        this.members = members;
        this.isOrderly = isOrderly;
        String group = "pause-" + UUID.randomUUID();
        for (int number = 0; number < members; number++) {
            int member = number;
            DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(group);
            consumer.setNamesrvAddr(balancer);
            consumer.setHeartbeatBrokerInterval(heartbeatMillis);
            consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
            consumer.subscribe(topic, selector);
            if (isOrderly) {
                consumer.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
                    messages.forEach(message -> count(member, message));
                    return ConsumeOrderlyStatus.SUCCESS;
                });
            } else {
                consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                    messages.forEach(message -> count(member, message));
                    return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
                });
            }
            consumer.start();
        }
    }

    private static void keepSending(DefaultMQProducer producer, List<MessageQueue> queues) {
        try {
            while (true) {
                long start = System.nanoTime();
                isSent(producer, queues.get(sent % WIDTH), "unwanted");
                for (MessageQueue queue : queues) {
                    while (!isSent(producer, queue, TAG)) {
                        Thread.sleep(PAUSE_MILLIS);
                    }
                }
                LONGEST_ROUND.accumulateAndGet(System.nanoTime() - start, Math::max);
                sent++;
                Thread.sleep(PAUSE_MILLIS);
            }
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private static boolean isSent(DefaultMQProducer producer, MessageQueue queue, String tag) {
        try {
            Message message = new Message(topic, tag, ByteBuffer.allocate(Integer.BYTES).putInt(sent).array());
            return producer.send(message, queue).getSendStatus() == SendStatus.SEND_OK;
        } catch (Exception e) {
            return false;
        }
    }

    private static void awaitSteady(List<ConsumerPause> all) throws Exception {
        int goal = sent + STEADY_MESSAGES;
        ENV.eventually("all members consume", DEADLINE_SECONDS, () -> all.stream().allMatch(group -> group.isSteady(goal)));
    }

    private static String cell(List<ConsumerPause> setup) {
        double seconds = setup.stream().mapToDouble(ConsumerPause::seconds).max().orElseThrow();
        int duplicates = setup.stream().mapToInt(ConsumerPause::duplicates).sum();
        return String.format(Locale.ROOT, "%.1f s (%d duplicates)", seconds, duplicates);
    }

    private synchronized void count(int member, MessageExt message) {
        int queue = message.getQueueId();
        int number = ByteBuffer.wrap(message.getBody()).getInt();
        BitSet numbers = received.get(queue);
        if (!TAG.equals(message.getTags()) || (isOrderly && number > numbers.nextClearBit(0))) {
            faults.add(message.getTags() + " message " + number + " in queue " + queue);
        }
        if (numbers.get(number)) {
            duplicates++;
            return;
        }
        numbers.set(number);
        long now = System.nanoTime();
        longestGap = Math.max(longestGap, now - lastProgress[queue]);
        lastProgress[queue] = now;
        lastMember[queue] = member;
    }

    private synchronized boolean isSteady(int goal) {
        return received.stream().allMatch(numbers -> numbers.nextClearBit(0) >= goal)
            && Arrays.stream(lastMember).distinct().count() == members;
    }

    private synchronized void checkFaults() throws Env.Failed {
        ENV.equal("messages that are unwanted or out of order", List.of(), faults);
    }

    private synchronized void resetFigures() {
        longestGap = 0;
        duplicates = 0;
    }

    private synchronized double seconds() {
        return longestGap / 1e9;
    }

    private synchronized int duplicates() {
        return duplicates;
    }
}
