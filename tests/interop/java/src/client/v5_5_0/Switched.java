import java.io.ByteArrayOutputStream;
import java.io.PrintStream;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.regex.Pattern;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Stock clients and mqadmin with two replicas under a Controller, whose master changes twice during sends.
 *
 * <pre>java -cp CP Switched namesrvAddr controllerAddr brokerName firstAddr secondAddr electMaster|kill</pre>
 *
 * Prints WANT and what is to be done with the servers, and goes on when a line comes in. The first master is killed and comes back; the last argument
 * says how it gets its place again. Nothing that was answered SEND_OK may be missing, and each queue keeps its order.
 */
public final class Switched {
    /** Never a measure of speed. */
    private static final int PATIENCE_SECONDS = 300;
    private static final int QUEUES = 4;
    private static final int EACH = 200;

    private final Env env;
    private final String controller;
    private final String name;
    private final List<String> replicas;
    private final List<String> acknowledged = new CopyOnWriteArrayList<>();
    private volatile boolean sends = true;
    private String topic;

    private Switched(Env env, String[] args) {
        this.env = env;
        controller = args[1];
        name = args[2];
        replicas = List.of(args[3], args[4]);
    }

    public static void main(String[] args) throws Exception {
        System.setProperty("rocketmq.namesrv.addr", args[0]);
        int status = 1;
        try {
            new Switched(new Env(new Shared(args[0]), Map.of(), "switched"), args).tell(args[5].equals("electMaster"));
            System.out.println("PASS switched");
            status = 0;
        } catch (Throwable e) {
            System.out.println("FAIL switched " + e);
            e.printStackTrace();
        }
        System.out.flush();
        Runtime.getRuntime().halt(status);
    }

    private void tell(boolean byOperator) throws Exception {
        until("the first is registered", () -> replicas.get(0).equals(env.masters().get(name)));
        topic = env.topic("switched", QUEUES);
        Received received = new Received();
        received.start(env.push(env.unique("g-switched")), topic, "*");
        List<Thread> senders = startSenders();
        leads(1, 1);
        want("the second starts");
        leads(1, 2);
        until("the slave has the topic", () -> env.admin.getAllTopicConfig(replicas.get(1), 60_000).getTopicConfigTable().containsKey(topic));

        want("the first is killed");
        leads(2, 1);
        want("the first is back");
        leads(2, 2);
        mqadmin("getSyncStateSet -a " + controller + " -b " + name, "#MasterAddr\t" + replicas.get(1) + ".*#SyncStateSetNums\t2");
        mqadmin("getBrokerEpoch -b " + name, "(startOffset=0,.*epoch=2,.*){2}");

        if (byOperator) {
            // 2011: an earlier try has worked, and its answer came too late.
            mqadmin("electMaster -a " + controller + " -c DefaultCluster -b 1 -bn " + name, "#BrokerMasterAddr\t" + replicas.get(0) + "|CODE: 2011");
            leads(1, 2);
        }
        want("the second is killed");
        leads(1, 1);

        sends = false;
        for (Thread sender : senders) {
            sender.join();
        }
        env.eventually("all " + acknowledged.size() + " are consumed", PATIENCE_SECONDS, () -> received.distinct().containsAll(acknowledged));
        // One whose answer was lost may be there twice.
        List<String> stored = Env.bodies(env.readAll(topic)).stream().distinct().toList();
        for (int queue = 0; queue < QUEUES; queue++) {
            env.that("queue " + queue + " has its messages in order", of(queue, acknowledged).equals(of(queue, stored)));
        }
    }

    /** The replica of that id is master of so many in sync, and takes messages. */
    private void leads(int id, int inSync) throws Exception {
        until("replica " + id + " is master of " + inSync, () -> {
            var group = env.admin.getInSyncStateData(controller, List.of(name)).getReplicasInfoTable().get(name);
            return replicas.get(id - 1).equals(group.getMasterAddress()) && group.getInSyncReplicas().size() == inSync;
        });
        int before = acknowledged.size();
        env.eventually("replica " + id + " takes messages", PATIENCE_SECONDS, () -> acknowledged.size() > before + EACH);
    }

    private List<Thread> startSenders() throws Exception {
        DefaultMQProducer producer = env.ownProducer("switched");
        producer.setPollNameServerInterval(300);
        producer.start();
        List<Thread> senders = new ArrayList<>();
        for (int id = 0; id < QUEUES; id++) {
            MessageQueue queue = new MessageQueue(topic, name, id);
            senders.add(new Thread(() -> {
                for (int number = 0; sends; number++) {
                    send(producer, queue, queue.getQueueId() + " " + number);
                }
            }));
        }
        senders.forEach(Thread::start);
        return senders;
    }

    private void send(DefaultMQProducer producer, MessageQueue queue, String body) {
        while (true) {
            try {
                Thread.sleep(5);
                if (producer.send(env.message(topic, "t", body), queue).getSendStatus() == SendStatus.SEND_OK) {
                    acknowledged.add(body);
                    return;
                }
            } catch (Exception e) {
                // There is no master now, or the route is old.
            }
        }
    }

    private static List<String> of(int queue, List<String> bodies) {
        return bodies.stream().filter(body -> body.startsWith(queue + " ")).toList();
    }

    /** A server that does not answer is asked again. */
    private void until(String what, Env.Condition condition) throws Exception {
        env.eventually(what, PATIENCE_SECONDS, () -> {
            try {
                return condition.holds();
            } catch (Exception e) {
                System.out.println(what + ": " + e);
                return false;
            }
        });
    }

    /** Repeats a command until it prints that. */
    private void mqadmin(String command, String expected) throws Exception {
        PrintStream out = System.out;
        PrintStream err = System.err;
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        try {
            env.eventually(command, PATIENCE_SECONDS, () -> {
                printed.reset();
                System.setOut(new PrintStream(printed, true));
                System.setErr(System.out);
                MQAdminStartup.main0(command.split(" "), null);
                System.setOut(out);
                System.setErr(err);
                return Pattern.compile(expected, Pattern.DOTALL).matcher(printed.toString()).find();
            });
        } catch (Env.Failed e) {
            throw new Env.Failed(e.getMessage() + "; expected " + expected + " in " + printed);
        }
    }

    private void want(String what) throws Exception {
        System.out.println("WANT " + what);
        System.out.flush();
        env.that(what, System.in.read() == '\n');
    }
}
