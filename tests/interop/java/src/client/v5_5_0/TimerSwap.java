import java.util.HashMap;
import java.util.HashSet;
import java.util.Map;
import java.util.Set;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Timers and recalls wait while their store changes hands three times: Java, ours, Java, ours. Each timer comes once and not early, and none
 * that was recalled. The test does what a line with WANT asks for, and then writes a line.
 */
public final class TimerSwap {
    /** Java rolls it, and it still waits when the store is back there. */
    private static final String ROLLED = "rolled";

    private final Env env;
    private final String topic;
    private final Map<String, Long> expected = new HashMap<>();
    /** Java may repeat what it delivers while it stops. */
    private final Set<String> mayRepeat = new HashSet<>();
    /** Of a timer that the next broker is to recall. */
    private String handle;

    private TimerSwap(Env env) throws Exception {
        this.env = env;
        topic = env.topic("timer-swap", 1);
    }

    public static void main(String[] args) throws Exception {
        int status = 1;
        try {
            TimerSwap swap = new TimerSwap(new Env(new Shared(args[0]), Map.of(), "timer-swap"));
            for (int stage = 0; stage < 3; stage++) {
                swap.stage(stage, stage % 2 == 0);
            }
            System.out.println("PASS timer-swap");
            status = 0;
        } catch (Throwable e) {
            System.out.println("FAIL timer-swap " + e);
            e.printStackTrace();
        }
        System.out.flush();
        Runtime.getRuntime().halt(status);
    }

    private void stage(int stage, boolean isJava) throws Exception {
        handle = send(stage + " tomorrow", 86_400_000).getRecallHandle();
        expected.remove(stage + " tomorrow");
        if (stage == 0) {
            send(ROLLED, 26_000);
        }
        // Ours is stopped in the middle of its work, Java in a pause.
        for (int i = 0; i < 60; i++) {
            send(stage + " " + i, !isJava ? 500 + 100 * i : i < 10 ? 500 : 12_000);
        }
        SendResult recalled = send(stage + " recalled", 12_000);
        env.equal("recalled", recalled.getMsgId(), env.producer.recallMessage(topic, recalled.getRecallHandle()));
        expected.remove(stage + " recalled");
        send(stage + " last", 13_000);
        env.eventually("the first ten", 120, () -> env.stored(topic) >= expected.size() - (stage < 2 ? 52 : 51));
        long stopping = System.currentTimeMillis();
        want("stop " + stage);
        long stopped = System.currentTimeMillis();
        expected.forEach((body, due) -> {
            if (isJava && due > stopping && due <= stopped) {
                mayRepeat.add(body);
            }
        });
        want("start " + (stage + 1));
        env.awaitRoute(topic, 1);
        env.ok("a handle of the broker before names " + env.producer.recallMessage(topic, handle));
        check(stage);
    }

    private void check(int stage) throws Exception {
        var consumer = env.pull(env.unique("g-timer-swap"));
        var queue = env.queues(topic).get(0);
        var awaited = expected.keySet().stream().filter(body -> stage > 0 || !body.equals(ROLLED)).toList();
        env.eventually("all timers", 120, () -> Env.bodies(Env.readQueue(consumer, queue)).containsAll(awaited));
        Set<String> came = new HashSet<>();
        for (MessageExt message : Env.readQueue(consumer, queue)) {
            String body = Env.body(message);
            if (message.getStoreTimestamp() < expected.getOrDefault(body, Long.MAX_VALUE)) {
                throw new Env.Failed(body + " is early, or was recalled");
            }
            if (!came.add(body) && !mayRepeat.contains(body)) {
                throw new Env.Failed(body + " has come twice");
            }
        }
        env.ok(came.size() + " timers have come, " + mayRepeat.size() + " of them were due while Java stopped");
    }

    private SendResult send(String body, long delay) throws Exception {
        Message message = env.message(topic, "t", body);
        message.setDeliverTimeMs(System.currentTimeMillis() + delay);
        expected.put(body, message.getDeliverTimeMs());
        return env.producer.send(message);
    }

    private static void want(String what) throws Exception {
        System.out.println("WANT " + what);
        System.out.flush();
        System.in.read();
    }
}
