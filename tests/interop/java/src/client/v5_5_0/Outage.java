import java.util.ArrayList;
import java.util.List;
import java.util.Locale;
import java.util.UUID;
import java.util.function.Consumer;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.Message;

/**
 * Measures the longest time without SEND_OK around one event, for three setups at once.
 *
 * <pre>java -cp CP Outage namesrvAddr loadBalancer topic</pre>
 *
 * Prints "WANT event" and waits for a line. Once all producers have recovered, it prints FIGURES and a table cell for each setup.
 */
public final class Outage {
    /** One for each Proxy, so that one producer loses its Proxy together with the master. */
    private static final int PRODUCERS_PER_SETUP = 3;
    private static final int PAUSE_MILLIS = 25;
    /** The number of consecutive successful sends after which a producer counts as running. */
    private static final int STEADY_SENDS = 20;
    private static final int DEADLINE_SECONDS = 240;
    private static final Env ENV = new Env("outage");

    private long lastSuccess;
    private long longestGap;
    private int failures;
    private int streak;

    public static void main(String[] args) {
        int status = 1;
        try {
            measure(args[0], args[1], args[2]);
            status = 0;
        } catch (Throwable e) {
            e.printStackTrace();
        }
        System.out.flush();
        Runtime.getRuntime().halt(status);
    }

    private static void measure(String namesrv, String balancer, String topic) throws Exception {
        List<Outage> proxied = start(balancer, topic, producer -> { });
        List<Outage> polling = start(namesrv, topic, producer -> producer.setPollNameServerInterval(1000));
        List<Outage> direct = start(namesrv, topic, producer -> { });
        List<List<Outage>> setups = List.of(direct, polling, proxied);
        List<Outage> all = setups.stream().flatMap(List::stream).toList();
        awaitSteady(all);
        all.forEach(Outage::resetFigures);
        System.out.println("WANT event");
        System.in.read();
        awaitSteady(all);
        System.out.println("FIGURES " + String.join(" | ", setups.stream().map(Outage::cell).toList()));
    }

    private static List<Outage> start(String namesrv, String topic, Consumer<DefaultMQProducer> configure) throws Exception {
        List<Outage> outages = new ArrayList<>();
        for (int number = 0; number < PRODUCERS_PER_SETUP; number++) {
            DefaultMQProducer producer = new DefaultMQProducer("outage");
            producer.setNamesrvAddr(namesrv);
            producer.setInstanceName(UUID.randomUUID().toString());
            configure.accept(producer);
            producer.start();
            ENV.eventually("a first send", DEADLINE_SECONDS, () -> isSent(producer, topic));
            Outage outage = new Outage();
            new Thread(() -> outage.keepSending(producer, topic)).start();
            outages.add(outage);
        }
        return outages;
    }

    private static void awaitSteady(List<Outage> all) throws Exception {
        all.forEach(Outage::resetStreak);
        ENV.eventually("all producers send", DEADLINE_SECONDS, () -> all.stream().allMatch(Outage::isSteady));
    }

    private static String cell(List<Outage> setup) {
        var seconds = setup.stream().mapToDouble(Outage::seconds).summaryStatistics();
        int failures = setup.stream().mapToInt(Outage::failures).sum();
        return String.format(Locale.ROOT, "%.1f to %.1f s (%d sends failed)", seconds.getMin(), seconds.getMax(), failures);
    }

    private static boolean isSent(DefaultMQProducer producer, String topic) {
        try {
            return producer.send(new Message(topic, new byte[100])).getSendStatus() == SendStatus.SEND_OK;
        } catch (Exception e) {
            return false;
        }
    }

    private void keepSending(DefaultMQProducer producer, String topic) {
        try {
            while (true) {
                count(isSent(producer, topic));
                Thread.sleep(PAUSE_MILLIS);
            }
        } catch (InterruptedException e) {
            throw new IllegalStateException(e);
        }
    }

    private synchronized void count(boolean isSent) {
        if (isSent) {
            long now = System.nanoTime();
            longestGap = Math.max(longestGap, now - lastSuccess);
            lastSuccess = now;
            streak++;
        } else {
            failures++;
            streak = 0;
        }
    }

    private synchronized void resetFigures() {
        longestGap = 0;
        failures = 0;
    }

    private synchronized void resetStreak() {
        streak = 0;
    }

    private synchronized boolean isSteady() {
        return streak >= STEADY_SENDS;
    }

    private synchronized double seconds() {
        return longestGap / 1e9;
    }

    private synchronized int failures() {
        return failures;
    }
}
