import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.CompletableFuture;
import java.util.function.Consumer;
import org.apache.rocketmq.client.consumer.AckCallback;
import org.apache.rocketmq.client.consumer.AckResult;
import org.apache.rocketmq.client.consumer.AckStatus;
import org.apache.rocketmq.client.consumer.PopCallback;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.common.message.MessageConst;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.header.AckMessageRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.ChangeInvisibleTimeRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.ExtraInfoUtil;
import org.apache.rocketmq.remoting.protocol.header.PopMessageRequestHeader;

/** The stock client's own calls for POP, one at a time, for one topic at one broker. */
final class Popper {
    static final long HOUR = 3_600_000;
    private static final long TIMEOUT = 60_000;

    final String topic;
    final String group;
    private final Env env;
    private final String broker;
    private final String address;
    final MQClientAPIImpl api;

    Popper(Env env, String topic) throws Exception {
        this(env, topic, env.firstMaster().getValue());
    }

    Popper(Env env, String topic, String address) throws Exception {
        this.env = env;
        this.topic = topic;
        group = "of-" + topic;
        broker = env.firstMaster().getKey();
        this.address = address;
        api = env.producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl();
    }

    static String handle(MessageExt message) {
        return message.getProperty(MessageConst.PROPERTY_POP_CK);
    }

    /** Bodies, each with a ' for every earlier attempt. */
    static String shown(List<MessageExt> messages) {
        return String.join(" ", messages.stream().map(m -> Env.body(m) + "'".repeat(m.getReconsumeTimes())).toList());
    }

    List<MessageExt> pop(int count, long invisible) throws Exception {
        return pop(count, invisible, header -> { });
    }

    List<MessageExt> popInOrder(int count, String attempt) throws Exception {
        return pop(count, HOUR, header -> {
            header.setOrder(true);
            header.setAttemptId(attempt);
        });
    }

    List<MessageExt> pop(int count, long invisible, Consumer<PopMessageRequestHeader> more) throws Exception {
        PopMessageRequestHeader header = new PopMessageRequestHeader();
        header.setConsumerGroup(group);
        header.setTopic(topic);
        header.setQueueId(-1);
        header.setMaxMsgNums(count);
        header.setInvisibleTime(invisible);
        header.setPollTime(300);
        more.accept(header);
        CompletableFuture<PopResult> result = new CompletableFuture<>();
        api.popMessageAsync(broker, address, header, TIMEOUT, new PopCallback() {
            @Override
            public void onSuccess(PopResult popped) {
                result.complete(popped);
            }

            @Override
            public void onException(Throwable e) {
                result.completeExceptionally(e);
            }
        });
        return result.get().getMsgFoundList() == null ? List.of() : result.get().getMsgFoundList();
    }

    /** Pops and acknowledges until these have come; all that came, sorted. */
    List<MessageExt> takeUntil(String... bodies) throws Exception {
        List<MessageExt> all = new ArrayList<>();
        env.eventually(List.of(bodies) + " come", 120, () -> {
            for (MessageExt message : pop(32, HOUR)) {
                ack(handle(message));
                all.add(message);
            }
            return Env.bodies(all).containsAll(List.of(bodies));
        });
        all.sort(java.util.Comparator.comparing(Env::body));
        return all;
    }

    void ack(String handle) throws Exception {
        String[] fields = ExtraInfoUtil.split(handle);
        AckMessageRequestHeader header = new AckMessageRequestHeader();
        header.setConsumerGroup(group);
        header.setTopic(ExtraInfoUtil.getRealTopic(fields, topic, group));
        header.setQueueId(ExtraInfoUtil.getQueueId(fields));
        header.setOffset(ExtraInfoUtil.getQueueOffset(fields));
        header.setExtraInfo(handle);
        Answer answer = new Answer();
        api.ackMessageAsync(address, TIMEOUT, answer, header);
        env.equal("ack", AckStatus.OK, answer.get().getStatus());
    }

    void ackAll(List<MessageExt> messages) throws Exception {
        Answer answer = new Answer();
        api.batchAckMessageAsync(address, TIMEOUT, answer, topic, group, messages.stream().map(Popper::handle).toList());
        env.equal("batch ack", AckStatus.OK, answer.get().getStatus());
    }

    /** Returns the new handle. */
    String hide(String handle, long millis) throws Exception {
        String[] fields = ExtraInfoUtil.split(handle);
        ChangeInvisibleTimeRequestHeader header = new ChangeInvisibleTimeRequestHeader();
        header.setConsumerGroup(group);
        header.setTopic(ExtraInfoUtil.getRealTopic(fields, topic, group));
        header.setQueueId(ExtraInfoUtil.getQueueId(fields));
        header.setOffset(ExtraInfoUtil.getQueueOffset(fields));
        header.setExtraInfo(handle);
        header.setInvisibleTime(millis);
        Answer answer = new Answer();
        api.changeInvisibleTimeAsync(broker, address, header, TIMEOUT, answer);
        env.equal("change of invisible time", AckStatus.OK, answer.get().getStatus());
        return answer.get().getExtraInfo();
    }

    private static final class Answer extends CompletableFuture<AckResult> implements AckCallback {
        @Override
        public void onSuccess(AckResult result) {
            complete(result);
        }

        @Override
        public void onException(Throwable e) {
            completeExceptionally(e);
        }
    }
}
