import java.nio.ByteBuffer;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.Semaphore;
import java.util.function.Consumer;

/**
 * The loads of an ordinary application: one asynchronous producer, and one push consumer with default settings. The driver
 * can have clients of several servers, so that one warm JVM applies the same load to each of them.
 */
abstract class ApplicationDriver extends Driver {
    /** The clients of one topic. The suite has created the topic, and a consumer group of the same name. */
    interface Clients {
        /** Starts a send. It calls {@code done} with its error, or with null if it succeeds. */
        void send(byte[] body, Consumer<Throwable> done) throws Exception;

        /** Starts the consumer unless it is running. It passes each body to {@link #onDelivery}. */
        void ensureConsumer() throws Exception;

        void close();
    }

    private final Map<String, Clients> clientsByTarget = new HashMap<>();
    private Clients current;
    /** One permit for each further message that may be on its way to the consumer. */
    private final Semaphore permits = new Semaphore(IN_FLIGHT);

    abstract Clients connect(String address, String topic) throws Exception;

    @Override
    final void use(String address, String topic) throws Exception {
        String target = address + " " + topic;
        if (!clientsByTarget.containsKey(target)) {
            clientsByTarget.put(target, connect(address, topic));
        }
        current = clientsByTarget.get(target);
    }

    @Override
    final void run(String load, double seconds, long amount) throws Exception {
        switch (load) {
            case "asynchronous" -> saturate(1, seconds, 0, (producer, done) -> current.send(BODY, done));
            case "live" -> sendToLiveConsumer(seconds, amount);
            case "disconnect" -> {
                clientsByTarget.values().forEach(Clients::close);
                clientsByTarget.clear();
            }
            default -> throw new IllegalArgumentException(load);
        }
    }

    /**
     * Sends {@code rate} messages per second, or as many as the consumer takes if that is 0, and then waits until the
     * consumer has them all. A body starts with the time from which its latency counts.
     */
    private void sendToLiveConsumer(double seconds, long rate) throws Exception {
        current.ensureConsumer();
        long start = System.nanoTime();
        long end = deadline(seconds);
        for (long sent = 0; ; sent++) {
            long due = rate == 0 ? System.nanoTime() : start + sent * 1_000_000_000 / rate;
            if (due >= end) {
                break;
            }
            byte[] body = ByteBuffer.wrap(BODY.clone()).putLong(awaitDue(due)).array();
            acquire(permits, 1);
            current.send(body, error -> {
                if (error != null) {
                    recordFailure(error);
                    permits.release();
                }
            });
        }
        acquire(permits, IN_FLIGHT);
        permits.release(IN_FLIGHT);
    }

    final void onDelivery(ByteBuffer body) {
        recordLatencySince(body.getLong());
        messages.incrementAndGet();
        permits.release();
    }
}
