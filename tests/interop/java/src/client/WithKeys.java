import java.io.InputStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.Callable;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.atomic.AtomicBoolean;
import javax.net.ssl.SSLContext;
import javax.net.ssl.SSLSocket;
import javax.net.ssl.TrustManagerFactory;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultLitePullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeOrderlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.listener.MessageListenerOrderly;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.exception.RemotingException;

/**
 * Stock clients with keys against closed clusters.
 *
 * <pre>java -cp CP WithKeys scenario,cluster,namesrvAddr,refusalCode ...</pre>
 *
 * A scenario uses the topic of its own name, and the users and groups that access/closed_cluster.rs creates for it. The
 * cluster named "tls" is reached over TLS.
 */
public final class WithKeys {
    private static final int DEADLINE_SECS = 240;
    private static final int TIMEOUT_MILLIS = 60_000;
    private static final int SYSTEM_BUSY = 2;
    private static final int FLOW_CONTROL = 215;

    private final String topic;
    private final String cluster;
    private final String namesrv;
    private final int refusalCode;
    private final Env env;

    private WithKeys(String[] words) {
        topic = words[0];
        cluster = words[1];
        namesrv = words[2];
        refusalCode = Integer.parseInt(words[3]);
        env = new Env(cluster + "." + topic);
    }

    public static void main(String[] args) throws Exception {
        var pool = Executors.newFixedThreadPool(6);
        List<Future<Boolean>> results = new ArrayList<>();
        for (String arg : args) {
            results.add(pool.submit(new WithKeys(arg.split(","))::passes));
        }
        boolean ok = true;
        for (Future<Boolean> result : results) {
            ok &= result.get();
        }
        System.out.flush();
        Runtime.getRuntime().halt(ok ? 0 : 1);
    }

    private boolean passes() {
        long start = System.currentTimeMillis();
        try {
            switch (topic) {
                case "pull" -> pull();
                case "lite_pull" -> litePull();
                case "push" -> push();
                case "orderly" -> orderly();
                case "pop" -> pop();
                case "dead_letter" -> deadLetter();
                case "transaction" -> transaction();
                case "trace" -> trace();
                case "wrong_key" -> wrongKey();
                case "wrong_topic" -> wrongTopic();
                case "revoked" -> revoked();
                case "renewed" -> renewed();
                case "quota" -> quota();
                default -> throw new Env.Failed("no such scenario");
            }
            env.close();
            System.out.println("PASS " + cluster + "." + topic + " (" + (System.currentTimeMillis() - start) + " ms)");
            return true;
        } catch (Throwable e) {
            System.out.println("FAIL " + cluster + "." + topic + " " + e.toString().replace('\n', ' '));
            e.printStackTrace();
            return false;
        }
    }

    // Scenarios

    private void pull() throws Exception {
        DefaultMQProducer sender = producer("sender");
        send(sender, "single");
        sender.send(List.of(env.message(topic, "t", "batch0"), env.message(topic, "t", "batch1")));
        DefaultMQPullConsumer reader = pullConsumer("reader");
        MessageQueue queue = queue(reader, topic);
        eventually("stored", () -> answerOf(() -> reader.maxOffset(queue)) == 3);
        env.equal("pulled", List.of("single", "batch0", "batch1"), read(reader, topic));
        env.equal("offset at a time", 0L, answerOf(() -> reader.searchOffset(queue, 0)));
        reader.getDefaultMQPullConsumerImpl().updateConsumeOffsetToBroker(queue, 2, false);
        env.equal("committed offset", 2L, reader.fetchConsumeOffset(queue, true));
    }

    private void litePull() throws Exception {
        send(producer("sender"), "polled");
        var reader = configure(new DefaultLitePullConsumer(user("reader"), keys("reader")));
        reader.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        reader.setPullThreadNums(1);
        reader.subscribe(topic, "*");
        reader.start();
        env.atEnd(reader::shutdown);
        eventually("polled", () -> Env.bodies(reader.poll(100)).contains("polled"));
        reader.commitSync();
    }

    /** Starts at a time, for which the client queries an offset of the topic and one of the retry topic. */
    private void push() throws Exception {
        DefaultMQPushConsumer reader = pushConsumer("reader", false);
        // Java's Proxy allows those queries only with Get.
        if (!cluster.equals("java_proxy")) {
            reader.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_TIMESTAMP);
        }
        DefaultMQProducer sender = producer("sender");
        send(sender, "before");
        Received received = new Received();
        received.start(reader, topic, "*");
        awaitBody(received, "before");
        sender.sendOneway(env.message(topic, "t", "one way"));
        awaitBody(received, "one way");
    }

    private void orderly() throws Exception {
        send(producer("sender"), "locked");
        Received received = new Received();
        DefaultMQPushConsumer reader = pushConsumer("reader", false);
        reader.subscribe(topic, "*");
        reader.registerMessageListener((MessageListenerOrderly) (messages, context) -> {
            received.messages.addAll(messages);
            return ConsumeOrderlyStatus.SUCCESS;
        });
        reader.start();
        awaitBody(received, "locked");
    }

    private void pop() throws Exception {
        send(producer("sender"), "popped");
        DefaultMQPushConsumer reader = pushConsumer("reader", false);
        Compat.assignedByBroker(reader);
        List<MessageExt> deliveries = startFailing(reader, 1);
        eventually("delivered again", () -> deliveries.stream().anyMatch(m -> m.getReconsumeTimes() > 0));
        env.that("read by POP", deliveries.stream().allMatch(m -> m.getProperty("POP_CK") != null));
    }

    private void deadLetter() throws Exception {
        send(producer("sender"), "dead");
        DefaultMQPushConsumer reader = pushConsumer("reader", false);
        reader.setMaxReconsumeTimes(1);
        List<MessageExt> deliveries = startFailing(reader, Integer.MAX_VALUE);
        eventually("delivered again", () -> deliveries.stream().anyMatch(m -> m.getReconsumeTimes() == 1));
        DefaultMQPullConsumer inspector = pullConsumer("inspector");
        eventually("a dead letter", () -> read(inspector, "%DLQ%" + user("reader")).contains("dead"));
    }

    private void transaction() throws Exception {
        var sender = configure(new TransactionMQProducer(user("sender"), keys("sender")));
        sender.setSendMsgTimeout(TIMEOUT_MILLIS);
        sender.setHeartbeatBrokerInterval(500);
        var wasChecked = new AtomicBoolean();
        sender.setTransactionListener(new TransactionListener() {
            @Override
            public LocalTransactionState executeLocalTransaction(Message message, Object state) {
                return (LocalTransactionState) state;
            }

            @Override
            public LocalTransactionState checkLocalTransaction(MessageExt message) {
                wasChecked.set(true);
                // Only the producer's first request may commit the message "committed", but Java's Proxy drops that
                // request: it forwards only those that follow a check.
                Set<String> bodies = cluster.equals("java_proxy") ? Set.of("checked", "committed") : Set.of("checked");
                return bodies.contains(Env.body(message)) ? LocalTransactionState.COMMIT_MESSAGE : LocalTransactionState.UNKNOW;
            }
        });
        sender.start();
        env.atEnd(sender::shutdown);
        answerOf(() -> sender.fetchPublishMessageQueues(topic));
        if (cluster.equals("java_proxy")) {
            // Java's Proxy forgets a producer group that has sent no heartbeat yet, and only a further send restores it.
            eventually("a first check", () -> {
                sender.sendMessageInTransaction(env.message(topic, "t", "undecided"), LocalTransactionState.UNKNOW);
                return wasChecked.get();
            });
        }
        sender.sendMessageInTransaction(env.message(topic, "t", "rolled back"), LocalTransactionState.ROLLBACK_MESSAGE);
        sender.sendMessageInTransaction(env.message(topic, "t", "committed"), LocalTransactionState.COMMIT_MESSAGE);
        sender.sendMessageInTransaction(env.message(topic, "t", "checked"), LocalTransactionState.UNKNOW);
        Received received = subscribe("reader");
        awaitBody(received, "committed");
        awaitBody(received, "checked");
        env.equal("received", Set.of("committed", "checked"), received.distinct());
    }

    private void trace() throws Exception {
        String id = send(start(new DefaultMQProducer(user("sender"), keys("sender"), true, null)), "traced").getMsgId();
        new Received().start(pushConsumer("reader", true), topic, "*");
        DefaultMQPullConsumer inspector = pullConsumer("inspector");
        for (String step : List.of("Pub", "SubBefore", "SubAfter")) {
            eventually("the trace " + step, () -> read(inspector, "RMQ_SYS_TRACE_TOPIC").stream()
                .flatMap(body -> List.of(body.split("\u0002")).stream())
                .anyMatch(record -> record.startsWith(step) && record.contains(id)));
        }
    }

    private void wrongKey() throws Exception {
        Map<String, RPCHook> hooks = new HashMap<>();
        hooks.put("a wrong secret", new AclClientRPCHook(new SessionCredentials(user("sender"), "another-secret")));
        hooks.put("an unknown user", keys("stranger"));
        hooks.put("no keys", null);
        for (var hook : hooks.entrySet()) {
            DefaultMQProducer sender = start(new DefaultMQProducer(user("sender"), hook.getValue()));
            env.equal(hook.getKey(), refusalCode, codeOfSend(sender, topic, "refused"));
        }
        expectOnlyAnAcceptedMessage();
    }

    private void wrongTopic() throws Exception {
        env.equal("a send to another topic", refusalCode, codeOfSend(producer("sender"), "foreign", "refused"));
        env.equal("a send with Sub only", refusalCode, codeOfSend(producer("reader"), topic, "refused"));
        DefaultMQPullConsumer reader = pullConsumer("reader");
        env.equal("a pull from another topic", refusalCode, codeOf(() -> reader.pull(queue(reader, "foreign"), "*", 0, 1)));
        // As a member of the group it could be assigned the only queue.
        reader.shutdown();
        expectOnlyAnAcceptedMessage();
    }

    private void expectOnlyAnAcceptedMessage() throws Exception {
        send(producer("sender"), "accepted");
        Received received = subscribe("reader");
        awaitBody(received, "accepted");
        env.equal("its offset", 0L, received.snapshot().get(0).getQueueOffset());
    }

    /** The inspector keeps its rights, while the sender and the waiting reader lose theirs and get them back. */
    private void revoked() throws Exception {
        DefaultMQProducer sender = producer("sender");
        send(sender, "before");
        Received received = subscribe("reader");
        Received inspected = subscribe("inspector");
        awaitBody(received, "before");
        want("revoke");
        eventually("a refused send", () -> codeOfSend(sender, topic, "meanwhile") == refusalCode);
        send(producer("inspector"), "after");
        awaitBody(inspected, "after");
        env.that("the reader got nothing after the revocation", !received.distinct().contains("after"));
        want("restore");
        awaitBody(received, "after");
        send(sender, "restored");
    }

    private void renewed() throws Exception {
        DefaultMQProducer connected = producer("sender");
        send(connected, "before");
        Received received = subscribe("reader");
        awaitBody(received, "before");
        Path authority = Path.of(System.getProperty("tls.client.trustCertPath"));
        Certificate old = servedCertificate(authority);
        want("renew");
        Certificate renewed = certificate(authority.resolveSibling("server.crt"));
        env.that("the file has changed", !renewed.equals(old));
        eventually("the new certificate is served", () -> servedCertificate(authority).equals(renewed));
        send(connected, "old connection");
        send(producer("sender"), "new connection");
        awaitBody(received, "old connection");
        awaitBody(received, "new connection");
    }

    /** Each message is larger than a second's quota of the sender and of the reader. */
    private void quota() throws Exception {
        String body = "q".repeat(3000);
        DefaultMQProducer sender = producer("sender");
        int[] accepted = {0};
        for (int expected : new int[] {0, SYSTEM_BUSY, 0}) {
            eventually("a send with code " + expected, () -> {
                int code = codeOfSend(sender, topic, body);
                accepted[0] += code == 0 ? 1 : 0;
                return code == expected;
            });
        }
        DefaultMQPullConsumer reader = pullConsumer("reader");
        MessageQueue queue = queue(reader, topic);
        eventually("a refused pull", () -> codeOf(() -> reader.pull(queue, "*", 0, 1)) == FLOW_CONTROL);
        eventually("only the accepted are stored", () -> answerOf(() -> reader.maxOffset(queue)) == accepted[0]);
        reader.shutdown();
        Received received = subscribe("reader");
        eventually("a push consumer gets all", () -> received.count() >= accepted[0]);
    }

    // Clients

    private String user(String role) {
        return topic + "-" + role;
    }

    private RPCHook keys(String role) {
        return new AclClientRPCHook(new SessionCredentials(user(role), "secret-of-" + user(role)));
    }

    private <C extends ClientConfig> C configure(C client) {
        client.setNamesrvAddr(namesrv);
        client.setUseTLS(cluster.equals("tls"));
        // Clients with the same instance name would share connections and keys.
        client.setInstanceName(env.unique(topic));
        client.setClientIP("127.0.0.1");
        client.setMqClientApiTimeout(TIMEOUT_MILLIS);
        return client;
    }

    private DefaultMQProducer producer(String role) throws Exception {
        return start(new DefaultMQProducer(user(role), keys(role)));
    }

    private DefaultMQProducer start(DefaultMQProducer producer) throws Exception {
        configure(producer).setSendMsgTimeout(TIMEOUT_MILLIS);
        producer.start();
        env.atEnd(producer::shutdown);
        return producer;
    }

    private DefaultMQPullConsumer pullConsumer(String role) throws Exception {
        var consumer = configure(new DefaultMQPullConsumer(user(role), keys(role)));
        consumer.setConsumerPullTimeoutMillis(TIMEOUT_MILLIS);
        consumer.start();
        env.atEnd(consumer::shutdown);
        return consumer;
    }

    private DefaultMQPushConsumer pushConsumer(String role, boolean traces) {
        var consumer = configure(new DefaultMQPushConsumer(user(role), keys(role), new AllocateMessageQueueAveragely(), traces, null));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.setPollNameServerInterval(1000);
        consumer.setHeartbeatBrokerInterval(1000);
        consumer.setAwaitTerminationMillisWhenShutdown(TIMEOUT_MILLIS);
        env.atEnd(consumer::shutdown);
        return consumer;
    }

    private Received subscribe(String role) throws Exception {
        Received received = new Received();
        received.start(pushConsumer(role, false), topic, "*");
        return received;
    }

    /** Starts a consumer that fails each message so many times, and returns its deliveries. */
    private List<MessageExt> startFailing(DefaultMQPushConsumer consumer, int failures) throws Exception {
        List<MessageExt> deliveries = new CopyOnWriteArrayList<>();
        consumer.subscribe(topic, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            deliveries.addAll(messages);
            return messages.get(0).getReconsumeTimes() < failures
                ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return deliveries;
    }

    private SendResult send(DefaultMQProducer producer, String body) throws Exception {
        answerOf(() -> producer.fetchPublishMessageQueues(topic));
        return producer.send(env.message(topic, "t", body));
    }

    private static MessageQueue queue(DefaultMQPullConsumer consumer, String topic) throws Exception {
        return answerOf(() -> consumer.fetchSubscribeMessageQueues(topic)).iterator().next();
    }

    /** Repeats a query until it gets a response. Its timeout is fixed, and too short for a new connection of a busy JVM. */
    private static <T> T answerOf(Callable<T> query) throws Exception {
        for (long start = System.nanoTime(); ; Thread.sleep(100)) {
            try {
                return query.call();
            } catch (MQClientException e) {
                if (!(e.getCause() instanceof RemotingException) || System.nanoTime() - start > DEADLINE_SECS * 1_000_000_000L) {
                    throw e;
                }
            }
        }
    }

    /** Returns the bodies in a topic with one queue, which may not have a route yet. */
    private static List<String> read(DefaultMQPullConsumer consumer, String topic) throws Exception {
        Thread.sleep(200);
        if (codeOf(() -> queue(consumer, topic)) != 0) {
            return List.of();
        }
        return Env.bodies(answerOf(() -> Env.readQueue(consumer, queue(consumer, topic))));
    }

    // Checks

    private void eventually(String what, Env.Condition condition) throws Exception {
        env.eventually(what, DEADLINE_SECS, condition);
    }

    private void awaitBody(Received received, String body) throws Exception {
        eventually("received " + body, () -> received.distinct().contains(body));
    }

    /** Queries the route first, because a send hides the code with which a Proxy refuses that query. */
    private int codeOfSend(DefaultMQProducer producer, String topic, String body) throws Exception {
        return codeOf(() -> {
            answerOf(() -> producer.fetchPublishMessageQueues(topic));
            return producer.send(env.message(topic, "t", body));
        });
    }

    /** Returns the response code with which a server refused the call, or 0 if the call succeeded. */
    private static int codeOf(Callable<?> call) throws Exception {
        try {
            call.call();
            return 0;
        } catch (MQClientException | MQBrokerException e) {
            Throwable root = e;
            while (root.getCause() != null) {
                root = root.getCause();
            }
            if (root instanceof MQBrokerException refusal) {
                return refusal.getResponseCode();
            } else if (root instanceof MQClientException refusal) {
                return refusal.getResponseCode();
            }
            throw e;
        }
    }

    /** Asks the test for a change of the cluster, and waits until it is made. */
    private void want(String step) throws Exception {
        synchronized (WithKeys.class) {
            System.out.println("WANT " + step + " " + cluster);
            System.in.read();
        }
    }

    private static Certificate certificate(Path file) throws Exception {
        try (InputStream in = Files.newInputStream(file)) {
            return CertificateFactory.getInstance("X.509").generateCertificate(in);
        }
    }

    /** Returns the certificate that the NameServer presents to a new connection. */
    private Certificate servedCertificate(Path authority) throws Exception {
        KeyStore trusted = KeyStore.getInstance(KeyStore.getDefaultType());
        trusted.load(null, null);
        trusted.setCertificateEntry("authority", certificate(authority));
        TrustManagerFactory trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(trusted);
        SSLContext context = SSLContext.getInstance("TLS");
        context.init(null, trust.getTrustManagers(), null);
        String[] address = namesrv.split(":");
        try (var socket = (SSLSocket) context.getSocketFactory().createSocket(address[0], Integer.parseInt(address[1]))) {
            socket.startHandshake();
            return socket.getSession().getPeerCertificates()[0];
        }
    }
}
