import java.util.ArrayList;
import java.util.List;
import java.util.TreeSet;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;

/** DefaultLitePullConsumer: subscribed, and with queues assigned by hand. */
final class Lite {
    static void register(Scenarios s) {
        s.add("lite.subscribe", Lite::subscribe);
        s.add("lite.seek", Lite::seek);
        s.add("lite.timestamp", Lite::timestamp);
        s.add("lite.commit", Lite::commit);
    }

    /**
     * Observes a consumer's pulls. The client can lose a seek that happens between two pulls: the interrupted pull task
     * takes the new offset, or closes the connection. A seek is safe while a pull waits at the end of the queue.
     */
    private static final class Pulls implements RPCHook {
        private final AtomicLong lastOffset = new AtomicLong(-1);
        private volatile Thread puller;

        @Override
        public void doBeforeRequest(String address, RemotingCommand request) {
            request.makeCustomHeaderToNet();
            if (request.getExtFields() != null && request.getExtFields().containsKey("queueOffset")) {
                puller = Thread.currentThread();
                lastOffset.set(Long.parseLong(request.getExtFields().get("queueOffset")));
            }
        }

        @Override
        public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
        }

        void awaitNextAt(Env env, long offset) throws Exception {
            env.eventually("a pull at " + offset, 60, () -> lastOffset.compareAndSet(offset, -1));
            env.eventually("that pull waits", 60, () -> puller.getState() == Thread.State.TIMED_WAITING);
        }
    }

    private static DefaultLitePullConsumer consumer(Env env, String group) {
        return consumer(env, group, null);
    }

    private static DefaultLitePullConsumer consumer(Env env, String group, RPCHook hook) {
        DefaultLitePullConsumer consumer = new DefaultLitePullConsumer(group, hook);
        consumer.setNamesrvAddr(env.shared.namesrv);
        consumer.setInstanceName(env.unique("lite"));
        consumer.setClientIP("127.0.0.1");
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setAutoCommit(false);
        env.atEnd(consumer::shutdown);
        return consumer;
    }

    private static List<String> poll(Env env, DefaultLitePullConsumer consumer, int n) throws Exception {
        List<String> bodies = new ArrayList<>();
        env.eventually(n + " polled", 60, () -> {
            for (MessageExt message : consumer.poll(200)) {
                bodies.add(Env.body(message));
            }
            return bodies.size() >= n;
        });
        return bodies;
    }

    private static void subscribe(Env env) throws Exception {
        String topic = env.topic("lite", 2);
        env.sendMany(topic, "l", 40);
        DefaultLitePullConsumer consumer = consumer(env, env.unique("g-lite"));
        consumer.subscribe(topic, "*");
        consumer.start();
        List<String> bodies = poll(env, consumer, 40);
        env.equal("bodies", Send.expected("l", 40), new TreeSet<>(bodies));
        env.equal("polled", 40, bodies.size());
    }

    private static void seek(Env env) throws Exception {
        String topic = env.topicOnOne("lite-seek", 1);
        env.sendMany(topic, "s", 20);
        Pulls pulls = new Pulls();
        DefaultLitePullConsumer consumer = consumer(env, env.unique("g-seek"), pulls);
        MessageQueue queue = env.queues(topic).get(0);
        consumer.assign(List.of(queue));
        consumer.start();
        pulls.awaitNextAt(env, 20);
        consumer.seek(queue, 15);
        env.equal("from 15", List.of("s15", "s16", "s17", "s18", "s19"), poll(env, consumer, 5));
        pulls.awaitNextAt(env, 20);
        consumer.seekToBegin(queue);
        env.equal("from the beginning", "s0", poll(env, consumer, 20).get(0));
        pulls.awaitNextAt(env, 20);
        consumer.seekToEnd(queue);
        env.equal("nothing at the end", List.of(), consumer.poll(500));
        env.sendMany(topic, "after", 1);
        env.equal("what comes after", List.of("after0"), poll(env, consumer, 1));
    }

    private static void timestamp(Env env) throws Exception {
        String topic = env.topicOnOne("lite-time", 1);
        env.sendMany(topic, "before", 5);
        Thread.sleep(50);
        long middle = System.currentTimeMillis();
        Thread.sleep(50);
        env.sendMany(topic, "since", 5);
        DefaultLitePullConsumer consumer = consumer(env, env.unique("g-time"));
        consumer.start();
        MessageQueue queue = consumer.fetchMessageQueues(topic).iterator().next();
        long offset = consumer.offsetForTimestamp(queue, middle);
        env.equal("offset for timestamp", 5L, offset);
        consumer.assign(List.of(queue));
        consumer.seek(queue, offset);
        List<String> bodies = new ArrayList<>();
        env.eventually("the last one", 60, () -> {
            for (MessageExt message : consumer.poll(200)) {
                bodies.add(Env.body(message));
            }
            return bodies.contains("since4");
        });
        // The client keeps messages of a pull that was under way when it was told to seek.
        bodies.removeIf(body -> body.startsWith("before"));
        env.equal("bodies", List.of("since0", "since1", "since2", "since3", "since4"), bodies);
    }

    private static void commit(Env env) throws Exception {
        String topic = env.topicOnOne("lite-commit", 1);
        String group = env.unique("g-commit");
        env.sendMany(topic, "c", 10);
        DefaultLitePullConsumer consumer = consumer(env, group);
        consumer.setPullBatchSize(10);
        consumer.subscribe(topic, "*");
        consumer.start();
        poll(env, consumer, 10);
        consumer.commitSync();
        MessageQueue queue = consumer.fetchMessageQueues(topic).iterator().next();
        env.eventually("committed", 60, () -> consumer.committed(queue) == 10);
        consumer.shutdown();
        env.sendMany(topic, "d", 3);
        DefaultLitePullConsumer next = consumer(env, group);
        next.subscribe(topic, "*");
        next.start();
        env.equal("goes on behind the commit", List.of("d0", "d1", "d2"), poll(env, next, 3));
    }
}
