import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.RPCHook;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.ResponseCode;
import org.apache.rocketmq.tools.command.MQAdminStartup;

/**
 * Reads messages that only the archive has, also during an outage of its bucket.
 *
 * <pre>java -cp CP Archived namesrvAddr</pre>
 *
 * The topic has one queue, and the body of each message is its offset. The program prints WANT for each step that
 * archive.rs has to take.
 */
public final class Archived {
    private static final String TOPIC = "history";
    /** The number of messages that are sent at a time, as in archive.rs. */
    private static final int BATCH = 40;
    private static final int TIMEOUT_SECONDS = 240;

    private final Env env;
    private final List<SendResult> sent = new ArrayList<>();

    private Archived(Env env) {
        this.env = env;
    }

    public static void main(String[] args) throws Exception {
        int status = 1;
        try {
            new Archived(new Env(new Shared(args[0]), Map.of(), "archived")).run();
            System.out.println("PASS archived");
            status = 0;
        } catch (Throwable e) {
            System.out.println("FAIL archived " + e);
            e.printStackTrace();
        }
        System.out.flush();
        Runtime.getRuntime().halt(status);
    }

    private void run() throws Exception {
        mqadmin("updateTopic -c DefaultCluster -t " + TOPIC + " -r 1 -w 1 -a +retention.ms=2592000000");
        env.awaitRoute(TOPIC, 1);
        sendBatch();
        long between = System.currentTimeMillis() + 1;
        env.eventually("the clock advances", TIMEOUT_SECONDS, () -> System.currentTimeMillis() > between);
        sendBatch();
        request("expiry");

        lookUp();
        filterAndRetry();
        pop();
        resetGroup("reset", between);
        Received afterReset = new Received();
        DefaultMQPushConsumer consumer = afterReset.start(env.push("reset", ConsumeFromWhere.CONSUME_FROM_LAST_OFFSET), TOPIC, "*");
        expect("after a reset by time", afterReset, IntStream.range(BATCH, 2 * BATCH));
        consumer.shutdown();
        resetGroup("grpc", between);
        request("gRPC consumer");

        replayDuringOutage();
    }

    private void lookUp() throws Exception {
        SendResult wanted = sent.get(7);
        MessageExt byOffsetId = env.admin.viewMessage(TOPIC, wanted.getOffsetMsgId());
        env.equal("by offset id", List.of(7), offsets(List.of(byOffsetId)));
        MessageExt byUniqueId = env.producer.getDefaultMQProducerImpl().queryMessageByUniqKey(TOPIC, wanted.getMsgId());
        env.equal("by unique id", List.of(7), offsets(List.of(byUniqueId)));
        env.equal("by key", List.of(7), offsets(env.admin.queryMessage(TOPIC, "key7", 32, 0, Long.MAX_VALUE).getMessageList()));
    }

    private void filterAndRetry() throws Exception {
        Received first = new Received();
        Received retried = new Received();
        DefaultMQPushConsumer consumer = env.push("filter");
        consumer.subscribe(TOPIC, "even");
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            MessageExt message = messages.get(0);
            boolean isRetry = message.getReconsumeTimes() > 0;
            (isRetry ? retried : first).messages.add(message);
            boolean fails = !isRetry && message.getQueueOffset() == 6;
            return fails ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.suspend();
        consumer.start();
        // If a send-back fails, the client sends its own copy, so the retry alone would prove nothing.
        AtomicInteger sendBacks = countResponses(consumer, RequestCode.CONSUMER_SEND_MSG_BACK, ResponseCode.SUCCESS);
        consumer.resume();
        expect("with a tag filter", first, IntStream.range(0, 2 * BATCH).filter(offset -> offset % 2 == 0));
        env.eventually("a retry", TIMEOUT_SECONDS, () -> retried.count() > 0);
        env.equal("retried", List.of("6"), Env.bodies(retried.snapshot()));
        env.eventually("a successful send-back", TIMEOUT_SECONDS, () -> sendBacks.get() > 0);
        consumer.shutdown();
    }

    private void pop() throws Exception {
        Popper popper = new Popper(env, TOPIC);
        List<MessageExt> popped = new ArrayList<>();
        env.eventually("all are popped", TIMEOUT_SECONDS, () -> {
            popped.addAll(popper.pop(32, Popper.HOUR));
            return popped.size() >= sent.size();
        });
        popper.ackAll(popped);
        env.equal("popped", IntStream.range(0, sent.size()).boxed().toList(), offsets(popped));
    }

    private void replayDuringOutage() throws Exception {
        // Nobody reads this batch before the outage, so the broker's cache does not have it.
        int firstUncached = sent.size();
        sendBatch();
        request("outage");

        Received received = new Received();
        DefaultMQPushConsumer consumer = env.push("replay");
        consumer.setPullTimeDelayMillsWhenException(200);
        // A restarted broker learns the subscription from the next heartbeat.
        consumer.setHeartbeatBrokerInterval(1000);
        received.start(consumer, TOPIC, "*");
        AtomicInteger refusals = countResponses(consumer, RequestCode.PULL_MESSAGE, ResponseCode.SYSTEM_BUSY);
        sendWhileConsumerWaits(received, refusals, firstUncached);
        request("kill");
        sendWhileConsumerWaits(received, refusals, firstUncached);
        request("end of outage");
        expect("after the outage", received, IntStream.range(0, sent.size()));
    }

    private void sendWhileConsumerWaits(Received received, AtomicInteger refusals, int firstUncached) throws Exception {
        sendBatch();
        refusals.set(0);
        env.eventually("pulls are refused and repeated", TIMEOUT_SECONDS, () -> refusals.get() >= 2);
        List<Integer> beyond = offsets(received.snapshot()).stream().filter(offset -> offset >= firstUncached).toList();
        env.equal("received from beyond the unreadable messages", List.of(), beyond);
    }

    private void sendBatch() throws Exception {
        for (int i = 0; i < BATCH; i++) {
            int offset = sent.size();
            Message message = env.message(TOPIC, offset % 2 == 0 ? "even" : "odd", String.valueOf(offset));
            message.setKeys("key" + offset);
            sent.add(env.producer.send(message));
        }
    }

    private void expect(String what, Received received, IntStream offsets) throws Exception {
        List<Integer> expected = offsets.boxed().toList();
        env.eventually("messages " + what, TIMEOUT_SECONDS, () -> received.distinct().size() >= expected.size());
        env.equal("offsets " + what, expected, offsets(received.snapshot()));
    }

    /** Returns the distinct offsets in order, and checks that each message has the offset and the ids of its send. */
    private List<Integer> offsets(List<MessageExt> messages) throws Exception {
        for (MessageExt message : messages) {
            SendResult original = sent.get(Integer.parseInt(Env.body(message)));
            if (message.getQueueOffset() != original.getQueueOffset() || !message.getMsgId().equals(original.getMsgId())
                || !Compat.offsetId(message).equals(original.getOffsetMsgId())) {
                throw new Env.Failed("sent " + original + ", but received " + message);
            }
        }
        return messages.stream().map(message -> (int) message.getQueueOffset()).distinct().sorted().toList();
    }

    private static AtomicInteger countResponses(DefaultMQPushConsumer consumer, int requestCode, int responseCode) {
        AtomicInteger count = new AtomicInteger();
        var client = consumer.getDefaultMQPushConsumerImpl().getmQClientFactory().getMQClientAPIImpl().getRemotingClient();
        client.registerRPCHook(new RPCHook() {
            @Override
            public void doBeforeRequest(String address, RemotingCommand request) { }

            @Override
            public void doAfterResponse(String address, RemotingCommand request, RemotingCommand response) {
                if (request.getCode() == requestCode && response != null && response.getCode() == responseCode) {
                    count.incrementAndGet();
                }
            }
        });
        return count;
    }

    private void resetGroup(String group, long time) {
        mqadmin("updateSubGroup -c DefaultCluster -g " + group);
        mqadmin("resetOffsetByTime -g " + group + " -t " + TOPIC + " -s " + time);
    }

    private void mqadmin(String command) {
        MQAdminStartup.main0((command + " -n " + env.shared.namesrv).split(" "), null);
    }

    private static void request(String step) throws Exception {
        System.out.println("WANT " + step);
        System.out.flush();
        if (System.in.read() != '\n') {
            throw new Env.Failed("the test did not confirm the step: " + step);
        }
    }
}
