import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.CopyOnWriteArrayList;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageClientExt;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/** Transactions at one broker that checks often, and at one whose store changes hands. */
final class Transactions {
    private static final LocalTransactionState COMMIT = LocalTransactionState.COMMIT_MESSAGE;
    private static final LocalTransactionState ROLLBACK = LocalTransactionState.ROLLBACK_MESSAGE;
    private static final LocalTransactionState UNKNOWN = LocalTransactionState.UNKNOW;
    private static final String GIVEN_UP = "TRANS_CHECK_MAX_TIME_TOPIC";

    static void register(Scenarios s) {
        s.add("transaction.ended", Transactions::ended);
        s.add("transaction.checked", Transactions::checked);
        s.add("transaction.resumed", Transactions::resumed);
        s.add("transaction.retried", Transactions::retried);
        s.add("transactions_left", Transactions::left);
        s.add("transactions_found", Transactions::found);
    }

    /** A producer that answers checks with what it was told about a body. */
    private static final class Producer implements TransactionListener {
        final Map<String, LocalTransactionState> knows = new ConcurrentHashMap<>();
        final List<MessageExt> asked = new CopyOnWriteArrayList<>();
        private final TransactionMQProducer client;
        private final Env env;
        private final String topic;

        Producer(Env env, String topic) throws Exception {
            this.env = env;
            this.topic = topic;
            client = new TransactionMQProducer("p-" + topic);
            client.setNamesrvAddr(env.shared.namesrv);
            client.setInstanceName(env.unique("transactions"));
            client.setSendMsgTimeout(60_000);
            client.setHeartbeatBrokerInterval(500);
            client.setTransactionListener(this);
            client.start();
            env.atEnd(client::shutdown);
            // Heartbeats go to the brokers of topics that were used.
            client.maxOffset(new MessageQueue(topic, env.firstMaster().getKey(), 0));
            env.eventually("the broker knows the producer", 120, this::isKnown);
        }

        private boolean isKnown() {
            try {
                return !env.admin.examineProducerConnectionInfo("p-" + topic, topic).getConnectionSet().isEmpty();
            } catch (Exception e) {
                return false;
            }
        }

        SendResult send(String body, LocalTransactionState atOnce) throws Exception {
            return send(env.message(topic, "t", body), atOnce);
        }

        SendResult send(Message message, LocalTransactionState atOnce) throws Exception {
            knows.putIfAbsent(Env.body(message), atOnce);
            return client.sendMessageInTransaction(message, atOnce);
        }

        @Override
        public LocalTransactionState executeLocalTransaction(Message message, Object atOnce) {
            return (LocalTransactionState) atOnce;
        }

        @Override
        public LocalTransactionState checkLocalTransaction(MessageExt message) {
            asked.add(message);
            return knows.getOrDefault(Env.body(message), UNKNOWN);
        }
    }

    private static void ended(Env env) throws Exception {
        String topic = env.topicOnOne("Ended", 1);
        Producer producer = new Producer(env, topic);
        producer.send("rolled back", ROLLBACK);
        String compressed = "long ".repeat(2000);
        SendResult sent = producer.send(compressed, COMMIT);
        List<MessageExt> read = env.readAll(topic, 1);
        env.that("only the committed one is read", Env.bodies(read).equals(List.of(compressed)));
        MessageExt message = read.get(0);
        env.equal("transaction id", sent.getMsgId(), message.getTransactionId());
        env.equal("transaction bits", 8, message.getSysFlag() & 12);
        env.equal("tags", "t", message.getTags());
        env.equal("REAL_TOPIC", null, message.getProperty("REAL_TOPIC"));
        env.that("it names its half message", message.getPreparedTransactionOffset() > 0);
    }

    private static void checked(Env env) throws Exception {
        String topic = env.topicOnOne("Checked", 1);
        Producer producer = new Producer(env, topic);
        producer.knows.putAll(Map.of("no", ROLLBACK, "yes", COMMIT, "immune", COMMIT));
        producer.send("no", UNKNOWN);
        producer.send("yes", UNKNOWN);
        Message immune = env.message(topic, "t", "immune");
        immune.putUserProperty("CHECK_IMMUNITY_TIME_IN_SECONDS", "3");
        producer.send(immune, UNKNOWN);
        List<MessageExt> read = env.readAll(topic, 2);
        env.equal("read", List.of("immune", "yes"), Env.bodies(read).stream().sorted().toList());
        MessageExt last = read.get(Env.bodies(read).indexOf("immune"));
        env.that("immunity is kept", last.getStoreTimestamp() - last.getBornTimestamp() >= 3000);
        env.equal("topic of a check", topic, producer.asked.get(0).getTopic());
        env.equal("count of a check", "1", producer.asked.get(0).getProperty("TRANSACTION_CHECK_TIMES"));
    }

    private static void resumed(Env env) throws Exception {
        String topic = env.topicOnOne("Resumed", 1);
        Producer producer = new Producer(env, topic);
        producer.send(topic, UNKNOWN);
        env.eventually("asked transactionCheckMax times", 120, () -> producer.asked.size() == 3);
        env.awaitRoute(GIVEN_UP, 1);
        var reader = env.pull(env.unique("operator"));
        var queue = reader.fetchSubscribeMessageQueues(GIVEN_UP).iterator().next();
        env.eventually("given up", 120, () -> Env.bodies(Env.readQueue(reader, queue)).contains(topic));
        List<MessageExt> all = Env.readQueue(reader, queue);
        MessageClientExt givenUp = (MessageClientExt) all.get(Env.bodies(all).indexOf(topic));
        env.equal("checks", "3", givenUp.getProperty("TRANSACTION_CHECK_TIMES"));
        producer.knows.put(topic, COMMIT);
        env.that("resumed", env.admin.resumeCheckHalfMessage(GIVEN_UP, givenUp.getOffsetMsgId()));
        env.equal("read", List.of(topic), Env.bodies(env.readAll(topic, 1)));
    }

    private static void retried(Env env) throws Exception {
        String topic = env.topicOnOne("Retried", 1);
        new Producer(env, topic).send("twice", COMMIT);
        List<Integer> tries = new CopyOnWriteArrayList<>();
        DefaultMQPushConsumer consumer = env.push(env.unique("g-retried"));
        consumer.subscribe(topic, "t");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            context.setDelayLevelWhenNextConsume(1);
            tries.add(messages.get(0).getReconsumeTimes());
            return tries.size() == 1 ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        env.eventually("tried again", 120, () -> tries.contains(1));
    }

    /** Leaves two transactions open, one of them checked already, and behind them one committed just now. */
    private static void left(Env env) throws Exception {
        String topic = env.option("left", null);
        env.admin.createAndUpdateTopicConfig(env.firstMaster().getValue(), new TopicConfig(topic, 1, 1, 6));
        env.awaitRoute(topic, 1);
        Producer producer = new Producer(env, topic);
        producer.send("checked", UNKNOWN);
        env.eventually("checked", 120, () -> !producer.asked.isEmpty());
        producer.send("open", UNKNOWN);
        // Java would check it while its operation waits to be written.
        producer.knows.put("committed", UNKNOWN);
        producer.send("committed", COMMIT);
        env.readAll(topic, 1);
    }

    /** Checks come in the order of the log: with that of a new transaction, all that were left have come. */
    private static void found(Env env) throws Exception {
        String topic = env.option("found", null);
        env.awaitRoute(topic, 1);
        Producer producer = new Producer(env, topic);
        producer.send("new", UNKNOWN);
        List<String> open = List.of("checked", "new", "open");
        env.eventually("asked about the open ones", 120, () -> Env.bodies(producer.asked).containsAll(open));
        env.equal("asked", open, Env.bodies(producer.asked).stream().distinct().sorted().toList());
        open.forEach(body -> producer.knows.put(body, COMMIT));
        var reader = env.pull(env.unique("reader"));
        var queue = reader.fetchSubscribeMessageQueues(topic).iterator().next();
        env.eventually("they come", 120, () -> Env.bodies(Env.readQueue(reader, queue)).containsAll(open));
        List<String> read = Env.bodies(Env.readQueue(reader, queue));
        env.equal("copies of the one that was committed", 1L, read.stream().filter("committed"::equals).count());
        // Java commits a message once for each check that was answered before it has read its own operation.
        env.that("nothing twice", read.size() == 4 || env.option("broker", "").equals("java"));
    }
}
