import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.*;
import org.apache.rocketmq.client.apis.producer.Producer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.common.message.Message;

/**
 * Loads of the stock clients, one for each line of the input, so that one warm virtual machine serves all servers.
 *
 * <pre>
 * send ADDRESS SECONDS RATE        over gRPC; rate 0: each thread sends when it has its last answer
 * remoting ADDRESS SECONDS RATE    the same with the older client
 * receive ADDRESS SECONDS 0        receives and acknowledges until all is read that was sent over gRPC, at most so long
 * </pre>
 *
 * Each is answered with "result messages failed p50 p99", in microseconds from when a send was due.
 */
public final class Load {
    private static final int THREADS = 16;
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();
    private static final byte[] BODY = new byte[1024];
    private static final Map<String, AtomicInteger> BACKLOGS = new HashMap<>();
    private static final ExecutorService POOL = Executors.newFixedThreadPool(THREADS);

    /** One call; returns how many messages it was about, or -1 when there is no more to do. */
    private interface Step extends Callable<Integer> { }

    public static void main(String[] arguments) throws Exception {
        new Random(1).nextBytes(BODY);
        Map<String, Step> steps = new HashMap<>();
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in));
        try {
            for (String line; (line = input.readLine()) != null; ) {
                String[] words = line.split(" ");
                String name = words[0] + words[1];
                if (!steps.containsKey(name)) {
                    steps.put(name, connect(words[0], words[1]));
                }
                run(steps.get(name), Double.parseDouble(words[2]), Double.parseDouble(words[3]));
            }
        } catch (Throwable error) {
            error.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    private static Step connect(String kind, String address) throws Exception {
        if (kind.equals("remoting")) {
            DefaultMQProducer producer = new DefaultMQProducer("producers");
            producer.setNamesrvAddr(address);
            producer.start();
            return () -> {
                producer.send(new Message("remoting", BODY));
                return 1;
            };
        }
        AtomicInteger backlog = BACKLOGS.computeIfAbsent(address, any -> new AtomicInteger());
        ClientConfiguration proxy = ClientConfiguration.newBuilder()
            .setEndpoints(address).enableSsl(false).setRequestTimeout(Duration.ofSeconds(30)).build();
        if (kind.equals("send")) {
            Producer producer = PROVIDER.newProducerBuilder().setClientConfiguration(proxy).setTopics("grpc").build();
            return () -> {
                producer.send(PROVIDER.newMessageBuilder().setTopic("grpc").setBody(BODY).build());
                backlog.incrementAndGet();
                return 1;
            };
        }
        SimpleConsumer consumer = PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(proxy).setConsumerGroup("consumers")
            .setSubscriptionExpressions(Map.of("grpc", FilterExpression.SUB_ALL)).setAwaitDuration(Duration.ofSeconds(5)).build();
        return () -> {
            // The last ones stay, so that no thread waits in a long poll.
            if (backlog.get() < 2 * THREADS * 32) {
                return -1;
            }
            var messages = consumer.receive(32, Duration.ofSeconds(30));
            backlog.addAndGet(-messages.size());
            for (var message : messages) {
                consumer.ack(message);
            }
            return messages.size();
        };
    }

    private static void run(Step step, double seconds, double rate) throws Exception {
        long begin = System.nanoTime();
        AtomicInteger turns = new AtomicInteger(), messages = new AtomicInteger(), failed = new AtomicInteger();
        Queue<Long> latencies = new ConcurrentLinkedQueue<>();
        Callable<Void> thread = () -> {
            while (true) {
                long due = rate == 0 ? System.nanoTime() : begin + (long) (turns.getAndIncrement() * 1e9 / rate);
                while (System.nanoTime() < due) {
                    LockSupport.parkNanos(due - System.nanoTime());
                }
                try {
                    int count = due - begin < seconds * 1e9 ? step.call() : -1;
                    if (count < 0) {
                        return null;
                    }
                    messages.addAndGet(count);
                    latencies.add((System.nanoTime() - due) / 1000);
                } catch (Exception error) {
                    if (failed.getAndIncrement() == 0) {
                        error.printStackTrace();
                    }
                }
            }
        };
        POOL.invokeAll(Collections.nCopies(THREADS, thread));
        List<Long> sorted = latencies.isEmpty() ? List.of(0L) : latencies.stream().sorted().toList();
        System.out.println("result " + messages + " " + failed + " " + sorted.get(sorted.size() / 2) + " " + sorted.get(sorted.size() * 99 / 100));
    }
}
