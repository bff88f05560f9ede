import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/** Broadcasting consumers get a message that arrives after their start, but before they have asked for the end. */
final class LateStart {
    private static final int GET_MAX_OFFSET = 30;

    static void register(Scenarios s) {
        s.add("late_start.push", LateStart::push);
        s.add("late_start.lite", LateStart::lite);
    }

    /** Sends a message just before the consumer first asks for the end. */
    private static RPCHook overtaker(Env env, String topic) {
        AtomicBoolean hasSent = new AtomicBoolean();
        return new RPCHook() {
            @Override
            public void doBeforeRequest(String address, RemotingCommand request) {
                if (request.getCode() != GET_MAX_OFFSET || hasSent.getAndSet(true)) {
                    return;
                }
                try {
                    env.sendMany(topic, "new", 1);
                    env.eventually("it is readable", 60, () -> env.producer.maxOffset(env.queues(topic).get(0)) == 2);
                } catch (Exception e) {
                    throw new IllegalStateException(e);
                }
            }

            @Override
            public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
            }
        };
    }

    private static String topicWithHistory(Env env) throws Exception {
        String topic = env.topicOnOne("late-start", 1);
        env.sendMany(topic, "old", 1);
        return topic;
    }

    private static void push(Env env) throws Exception {
        String topic = topicWithHistory(env);
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(
            null, env.unique("g-late"), overtaker(env, topic), new AllocateMessageQueueAveragely());
        consumer.setNamesrvAddr(env.shared.namesrv);
        consumer.setInstanceName(env.unique("late"));
        Compat.broadcasting(consumer);
        env.atEnd(consumer::shutdown);
        Received received = new Received();
        received.start(consumer, topic, "*");
        env.eventually("the new message", 60, () -> received.distinct().contains("new0"));
    }

    private static void lite(Env env) throws Exception {
        String topic = topicWithHistory(env);
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(env.unique("g-late"), overtaker(env, topic));
        consumer.setNamesrvAddr(env.shared.namesrv);
        consumer.setInstanceName(env.unique("late"));
        Compat.broadcasting(consumer);
        env.atEnd(consumer::shutdown);
        consumer.subscribe(topic, "*");
        consumer.start();
        Set<String> bodies = new TreeSet<>();
        env.eventually("the new message", 60, () -> {
            consumer.poll(200).forEach(message -> bodies.add(Env.body(message)));
            return bodies.contains("new0");
        });
    }
}
