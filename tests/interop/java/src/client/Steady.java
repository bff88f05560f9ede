import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Instant;
import java.util.List;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueAveragely;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;
import org.apache.rocketmq.remoting.RPCHook;

/**
 * An application with default settings that tolerates no failed send, lost message or duplicate.
 *
 * <pre>java -cp CP Steady namesrvAddr name password</pre>
 *
 * The name is that of its topic, group and user. It prints "WANT restarts", and sends until it can read a line.
 * With -Dcrash=true, it tolerates failed sends and duplicates. -Dacknowledged=FILE saves the acknowledged bodies.
 * -DrouteMillis=N changes the interval of its route queries.
 */
public final class Steady {
    private static final int PAUSE_MILLIS = 300;
    private static final int DEADLINE_SECONDS = 240;

    private final Set<String> acknowledged = ConcurrentHashMap.newKeySet();
    private final Set<String> consumed = ConcurrentHashMap.newKeySet();
    private final Env env = new Env("steady");
    private final String name;
    private volatile boolean hasFailed;

    private interface Sender {
        SendResult send(Message message) throws Exception;
    }

    private Steady(String name) {
        this.name = name;
    }

    public static void main(String[] args) {
        Steady steady = new Steady(args[1]);
        try {
            steady.run(args[0], new AclClientRPCHook(new SessionCredentials(args[1], args[2])));
        } catch (Throwable e) {
            steady.fail(e.toString());
            e.printStackTrace();
        }
        if (!steady.hasFailed) {
            System.out.println("PASS " + steady.name + ", " + steady.acknowledged.size() + " messages");
        }
        System.out.flush();
        Runtime.getRuntime().halt(steady.hasFailed ? 1 : 0);
    }

    private void run(String namesrv, RPCHook keys) throws Exception {
        DefaultMQProducer producer = new DefaultMQProducer(name, keys);
        producer.setNamesrvAddr(namesrv);
        producer.setPollNameServerInterval(Integer.getInteger("routeMillis", producer.getPollNameServerInterval()));
        producer.start();
        // The first TLS handshakes of a JVM can take longer than the default timeout, which fails a consumer's start.
        env.eventually("the route is fetched", DEADLINE_SECONDS, () -> hasRoute(producer));
        List<MessageQueue> queues = producer.fetchPublishMessageQueues(name);
        for (MessageQueue queue : queues) {
            send("first of " + queue, message -> producer.send(message, queue, DEADLINE_SECONDS * 1000L));
        }
        startConsumer(namesrv, keys);
        awaitConsumption();
        System.out.println("WANT restarts");
        for (int round = 0; System.in.available() == 0; round++) {
            MessageQueue queue = queues.get(round % queues.size());
            send("synchronous " + round, producer::send);
            send("asynchronous " + round, message -> sendAsynchronously(producer, message));
            // The client never retries a send to a chosen queue.
            send("to a queue " + round, message -> producer.send(message, queue));
            Thread.sleep(PAUSE_MILLIS);
        }
        awaitConsumption();
        String file = System.getProperty("acknowledged");
        if (file != null) {
            Files.write(Path.of(file), acknowledged);
        }
    }

    private boolean hasRoute(DefaultMQProducer producer) {
        try {
            return !producer.fetchPublishMessageQueues(name).isEmpty();
        } catch (MQClientException e) {
            return false;
        }
    }

    private void startConsumer(String namesrv, RPCHook keys) throws Exception {
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(name, keys, new AllocateMessageQueueAveragely());
        consumer.setNamesrvAddr(namesrv);
        consumer.setPollNameServerInterval(Integer.getInteger("routeMillis", consumer.getPollNameServerInterval()));
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        consumer.subscribe(name, "*");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            for (String body : Env.bodies(messages)) {
                if (!consumed.add(body)) {
                    failUnlessCrashing("duplicate of " + body);
                }
            }
            return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
    }

    private void awaitConsumption() throws Exception {
        env.eventually("every acknowledged message is consumed", DEADLINE_SECONDS, () -> consumed.containsAll(acknowledged));
    }

    private void send(String body, Sender sender) {
        try {
            SendStatus status = sender.send(new Message(name, body.getBytes(StandardCharsets.UTF_8))).getSendStatus();
            if (status == SendStatus.SEND_OK) {
                acknowledged.add(body);
            } else {
                failUnlessCrashing(body + ": " + status);
            }
        } catch (Exception e) {
            failUnlessCrashing(body + ": " + e);
        }
    }

    private static SendResult sendAsynchronously(DefaultMQProducer producer, Message message) throws Exception {
        CompletableFuture<SendResult> result = new CompletableFuture<>();
        producer.send(message, new SendCallback() {
            @Override
            public void onSuccess(SendResult sent) {
                result.complete(sent);
            }

            @Override
            public void onException(Throwable error) {
                result.completeExceptionally(error);
            }
        });
        return result.get();
    }

    private void failUnlessCrashing(String reason) {
        if (!Boolean.getBoolean("crash")) {
            fail(reason);
        }
    }

    private void fail(String reason) {
        hasFailed = true;
        System.out.println("FAIL " + name + " at " + Instant.now() + ": " + reason);
    }
}
