import java.util.List;
import java.util.Map;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.impl.mqclient.DoNothingClientRemotingProcessor;
import org.apache.rocketmq.client.impl.mqclient.MQClientAPIExt;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.netty.NettyClientConfig;
import org.apache.rocketmq.remoting.protocol.header.NotificationRequestHeader;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/** POP as a Java broker serves it too: Pop namesrvAddr. */
public final class Pop {
    public static void main(String[] args) throws Exception {
        Shared shared = new Shared(args[0]);
        run(shared, "pop.push", env -> push(env, "POP"));
        run(shared, "pop.assigned_pulls", env -> push(env, "PULL"));
        run(shared, "pop.again", Pop::again);
        run(shared, "pop.ordered", Pop::ordered);
        run(shared, "pop.filters", Pop::filters);
        run(shared, "pop.notification", Pop::notification);
        run(shared, "pop.priority", Pop::priority);
        Runtime.getRuntime().halt(0);
    }

    /** Ends the program when it fails. */
    static void run(Shared shared, String name, Scenarios.Body body) {
        Env env = new Env(shared, Map.of(), name);
        try {
            body.run(env);
            env.close();
            System.out.println("PASS " + name);
        } catch (Throwable e) {
            System.out.println("FAIL " + name + " " + e);
            e.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    /** A push consumer that the brokers tell what to read, and how. */
    private static void push(Env env, String mode) throws Exception {
        String topic = env.topic("assigned", 2);
        String group = env.unique("assigned");
        MQAdminStartup.main0(new String[] {
            "setConsumeMode", "-n", env.shared.namesrv, "-c", "DefaultCluster", "-t", topic, "-g", group, "-m", mode, "-q", "0"}, null);
        env.sendMany(topic, "before", 40);
        DefaultMQPushConsumer consumer = env.push(group);
        consumer.setClientRebalance(false);
        Received received = new Received();
        received.start(consumer, topic, "*");
        env.eventually("those of all brokers come", 90, () -> received.count() >= 40);
        env.sendMany(topic, "after", 10);
        env.eventually("those that it waits for come", 60, () -> received.distinct().size() == 50);
        env.that("read by " + mode, received.snapshot().stream().allMatch(m -> Popper.handle(m) != null == mode.equals("POP")));
        env.eventually("lag is 0", 60, () -> env.admin.examineConsumeStats(group, topic).computeTotalDiff() == 0);
    }

    private static void again(Env env) throws Exception {
        Popper popper = new Popper(env, env.topicOnOne("again", 1));
        env.sendMany(popper.topic, "m", 2);
        List<MessageExt> got = popper.pop(32, Popper.HOUR);
        env.equal("popped", "m0 m1", Popper.shown(got));
        env.equal("while they are invisible", List.of(), popper.pop(32, Popper.HOUR));
        popper.hide(popper.hide(Popper.handle(got.get(1)), 2 * Popper.HOUR), 500);
        List<MessageExt> again = popper.takeUntil("m1");
        env.equal("given back", "m1'", Popper.shown(again));
        env.equal("its id", got.get(1).getMsgId(), again.get(0).getMsgId());
        env.equal("its group", popper.group, again.get(0).getProperty(MessageConst.PROPERTY_ORIGIN_GROUP));
    }

    private static void ordered(Env env) throws Exception {
        Popper popper = new Popper(env, env.topicOnOne("ordered", 1));
        env.sendMany(popper.topic, "m", 3);
        env.equal("popped", "m0 m1", Popper.shown(popper.popInOrder(2, "lost")));
        env.equal("another attempt", List.of(), popper.popInOrder(2, "other"));
        List<MessageExt> got = popper.popInOrder(2, "lost");
        env.equal("the same attempt", "m0 m1", Popper.shown(got));
        popper.ack(Popper.handle(got.get(0)));
        popper.hide(Popper.handle(got.get(1)), 0);
        got = popper.popInOrder(2, "next");
        env.equal("given back", "m1' m2", Popper.shown(got));
        popper.ackAll(got);
        var progress = env.admin.examineConsumeStats(env.firstMaster().getValue(), popper.group, popper.topic, 60_000);
        env.equal("lag", 0L, progress.computeTotalDiff());
        env.admin.resetOffsetByQueueId(env.firstMaster().getValue(), popper.group, popper.topic, 0, 0);
        env.equal("after a reset", "m0", Popper.shown(popper.popInOrder(1, "reset")));
    }

    private static void filters(Env env) throws Exception {
        for (var filter : Map.of("TAG", "t1 || t3", "SQL92", "n = 1 OR n > 2").entrySet()) {
            Popper popper = new Popper(env, env.topicOnOne("filtered", 1));
            for (int n = 0; n < 4; n++) {
                Message message = env.message(popper.topic, "t" + n, "m" + n);
                message.putUserProperty("n", String.valueOf(n));
                env.producer.send(message);
            }
            env.eventually("stored", 60, () -> env.stored(popper.topic) == 4);
            env.equal(filter.getKey(), "m1 m3", Popper.shown(popper.pop(32, Popper.HOUR, header -> {
                header.setExpType(filter.getKey());
                header.setExp(filter.getValue());
            })));
        }
    }

    private static void notification(Env env) throws Exception {
        Popper popper = new Popper(env, env.topicOnOne("notified", 1));
        var api = new MQClientAPIExt(new ClientConfig(), new NettyClientConfig(), new DoNothingClientRemotingProcessor(null), null);
        api.start();
        String broker = env.firstMaster().getValue();
        env.equal("of an empty topic", false, api.notification(broker, notifying(popper, 0), 120_000).get());
        var waiting = api.notification(broker, notifying(popper, 60_000), 120_000);
        env.sendMany(popper.topic, "m", 1);
        env.equal("of a message", true, waiting.get());
        env.equal("it is still there", "m0", Popper.shown(popper.takeUntil("m0")));
        env.equal("when that is popped", false, api.notification(broker, notifying(popper, 0), 120_000).get());
        api.shutdown();
    }

    private static NotificationRequestHeader notifying(Popper popper, long pollTime) {
        NotificationRequestHeader header = new NotificationRequestHeader();
        header.setConsumerGroup(popper.group);
        header.setTopic(popper.topic);
        header.setQueueId(-1);
        header.setPollTime(pollTime);
        header.setBornTime(System.currentTimeMillis());
        return header;
    }

    private static void priority(Env env) throws Exception {
        TopicConfig topic = new TopicConfig(env.unique("priority"), 4, 4, 6);
        topic.setAttributes(Map.of("+message.type", "PRIORITY"));
        env.admin.createAndUpdateTopicConfig(env.firstMaster().getValue(), topic);
        Popper popper = new Popper(env, topic.getTopicName());
        env.awaitRoute(popper.topic, 1);
        for (int priority : new int[] {1, 0, 9, 2, 3}) {
            Message message = env.message(popper.topic, "t", "p" + priority);
            message.setPriority(priority);
            env.equal("queue", Math.min(priority, 3), env.producer.send(message).getMessageQueue().getQueueId());
        }
        env.eventually("stored", 60, () -> env.stored(popper.topic) == 5);
        env.equal("highest first", "p9 p3 p2", Popper.shown(popper.pop(3, Popper.HOUR)));
        env.equal("the rest", "p1 p0", Popper.shown(popper.pop(3, Popper.HOUR)));
    }
}
