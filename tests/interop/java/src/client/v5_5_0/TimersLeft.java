import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Timers in one life of a store that changes hands, with the arguments of {@link PopSwap}. Of three that are left one comes in the next life,
 * one is recalled there, and one waits for tomorrow.
 */
public final class TimersLeft {
    private static final long DELAY = 60_000;

    public static void main(String[] args) throws Exception {
        Shared shared = new Shared(args[0]);
        if (!args[2].isEmpty()) {
            Pop.run(shared, "found", env -> finish(env, Files.readAllLines(Path.of(args[1], args[2] + ".timers"))));
        }
        if (!args[3].isEmpty()) {
            Pop.run(shared, "left", env -> Files.write(Path.of(args[1], args[3] + ".timers"), leave(env)));
        }
        Runtime.getRuntime().halt(0);
    }

    private static List<String> leave(Env env) throws Exception {
        String topic = env.topicOnOne("timed", 1);
        long due = System.currentTimeMillis() + DELAY;
        String handle = send(env, topic, "recalled", due - 2_000);
        send(env, topic, "due", due);
        send(env, topic, "tomorrow", due + 86_400_000);
        return List.of(topic, Long.toString(due), handle);
    }

    private static String send(Env env, String topic, String body, long due) throws Exception {
        Message message = env.message(topic, "t", body);
        message.setDeliverTimeMs(due);
        return env.producer.send(message).getRecallHandle();
    }

    private static void finish(Env env, List<String> notes) throws Exception {
        String topic = notes.get(0);
        long due = Long.parseLong(notes.get(1));
        env.awaitRoute(topic, 1);
        // On a slow machine the change of hands has taken longer than the timers had.
        boolean inTime = System.currentTimeMillis() < due - 10_000;
        if (inTime) {
            env.producer.recallMessage(topic, notes.get(2));
        }
        var consumer = env.pull(env.unique("g-timed"));
        var queue = env.queues(topic).get(0);
        env.eventually("it comes", 120, () -> Env.bodies(Env.readQueue(consumer, queue)).contains("due"));
        List<MessageExt> came = Env.readQueue(consumer, queue);
        long late = came.get(came.size() - 1).getStoreTimestamp() - due;
        env.that("not before its time: " + late + " ms after it", late >= 0);
        List<String> bodies = Env.bodies(came);
        env.that("what has come: " + bodies, inTime ? bodies.equals(List.of("due")) : !bodies.contains("tomorrow"));
    }
}
