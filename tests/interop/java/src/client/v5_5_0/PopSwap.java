import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.header.ExtraInfoUtil;

/**
 * One life of a store that changes hands: PopSwap namesrvAddr folder found left. It finishes what the life `found` has left in flight, and leaves
 * the same under the name `left`; either may be empty. Topics and handles are passed on in the folder.
 *
 * <pre>
 * m0 hidden for an hour      m1 too, and given back in the next life
 * m2 acknowledged            m3 acknowledged in the next life           m4 never      m5 not popped
 * o0 acknowledged            o1 acknowledged in the next life           o2 waits for that
 * </pre>
 */
public final class PopSwap {
    private static final long INVISIBLE = 15_000;

    public static void main(String[] args) throws Exception {
        Shared shared = new Shared(args[0]);
        if (!args[2].isEmpty()) {
            Pop.run(shared, "found", env -> finish(env, Files.readAllLines(Path.of(args[1], args[2]))));
        }
        if (!args[3].isEmpty()) {
            Pop.run(shared, "left", env -> Files.write(Path.of(args[1], args[3]), leave(env)));
        }
        Runtime.getRuntime().halt(0);
    }

    private static List<String> leave(Env env) throws Exception {
        Popper plain = new Popper(env, env.topicOnOne("plain", 1));
        Popper ordered = new Popper(env, env.topicOnOne("ordered", 1));
        env.sendMany(plain.topic, "m", 6);
        env.sendMany(ordered.topic, "o", 3);
        List<MessageExt> inOrder = ordered.popInOrder(2, "first");
        ordered.ack(Popper.handle(inOrder.get(0)));
        List<MessageExt> hidden = plain.pop(2, Popper.HOUR);
        List<MessageExt> soon = plain.pop(3, INVISIBLE);
        plain.ackAll(soon.subList(0, 1));
        return List.of(plain.topic, Popper.handle(hidden.get(1)), Popper.handle(soon.get(1)), ordered.topic, Popper.handle(inOrder.get(1)));
    }

    private static void finish(Env env, List<String> notes) throws Exception {
        Popper plain = new Popper(env, notes.get(0));
        long due = ExtraInfoUtil.getPopTime(ExtraInfoUtil.split(notes.get(2))) + INVISIBLE;
        plain.ack(notes.get(2));
        // On a slow machine the start has taken longer than the message was invisible.
        boolean inTime = System.currentTimeMillis() < due - 1000;
        env.ok("m3 is acknowledged " + (inTime ? "in time" : "too late to count"));
        plain.hide(notes.get(1), 500);

        Popper ordered = new Popper(env, notes.get(3));
        env.equal("behind one in flight", List.of(), ordered.popInOrder(2, "early"));
        ordered.ack(notes.get(4));
        env.equal("after its ack", "o2", Popper.shown(ordered.popInOrder(2, "next")));

        List<MessageExt> came = plain.takeUntil("m1", "m4", "m5");
        came.removeIf(message -> !inTime && Env.body(message).equals("m3"));
        env.equal("what comes", "m1' m4' m5", Popper.shown(came));
        env.that("not before its time", came.get(1).getStoreTimestamp() >= due);
    }
}
