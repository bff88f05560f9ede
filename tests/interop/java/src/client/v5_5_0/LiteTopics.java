import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.stream.LongStream;
import org.apache.rocketmq.client.consumer.PopCallback;
import org.apache.rocketmq.client.consumer.PopResult;
import org.apache.rocketmq.client.impl.MQClientAPIImpl;
import org.apache.rocketmq.common.TopicConfig;
import org.apache.rocketmq.common.lite.LiteSubscriptionAction;
import org.apache.rocketmq.common.lite.LiteSubscriptionDTO;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.body.LiteSubscriptionCtlRequestBody;
import org.apache.rocketmq.remoting.protocol.header.AckMessageRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.PopLiteMessageRequestHeader;
import org.apache.rocketmq.remoting.protocol.subscription.SubscriptionGroupConfig;

/**
 * One life of a store with lite topics: LiteTopics namesrvAddr life. Sends two messages to each of two lite topics, pops one of
 * these, and leaves its last message to the next life.
 */
public final class LiteTopics {
    static final String TOPIC = "Rooms";
    static final String GROUP = "guests";
    static final String CLIENT = "guest-1";
    static final int PATIENCE = 120_000;

    private final Env env;
    final MQClientAPIImpl api;
    final String broker;

    LiteTopics(Env env) throws Exception {
        this.env = env;
        api = env.producer.getDefaultMQProducerImpl().getMqClientFactory().getMQClientAPIImpl();
        broker = env.firstMaster().getValue();
    }

    /** The last round restarts mqcontainer, which would keep an unacknowledged message invisible. */
    private static final long LAST_ROUND_START = 6;

    public static void main(String[] args) {
        try {
            new LiteTopics(new Env(new Shared(args[0]), Map.of(), "lite")).live(Long.parseLong(args[1]) * 2);
            System.out.println("PASS lite");
        } catch (Throwable e) {
            System.out.println("FAIL lite " + e);
            e.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    private void live(long first) throws Exception {
        if (first == 0) {
            create();
        }
        env.awaitRoute(TOPIC, 1);
        long end = first + 2;
        for (long number = first; number < end; number++) {
            for (String room : List.of("other", "mine")) {
                Message message = env.message(TOPIC, "t", room + number);
                MessageAccessor.setLiteTopic(message, room);
                env.producer.send(message);
            }
        }
        env.eventually("stored", 120, () -> env.admin.getLiteTopicInfo(broker, TOPIC, "mine").getTopicOffset().getMaxOffset() == end);
        subscribe();
        List<MessageExt> popped = pop();
        long oldest = first == LAST_ROUND_START ? first : Math.max(first - 1, 0);
        List<Long> numbers = LongStream.range(oldest, end).boxed().toList();
        env.equal("bodies", numbers.stream().map(number -> "mine" + number).toList(), Env.bodies(popped));
        env.equal("numbers", numbers, popped.stream().map(MessageExt::getQueueOffset).toList());
        for (MessageExt message : popped.subList(0, popped.size() - 1)) {
            acknowledge(message);
        }
        inspect(end);
        if (end == LAST_ROUND_START) {
            acknowledge(popped.get(popped.size() - 1));
        }
    }

    private void inspect(long end) throws Exception {
        env.equal("groups", Map.of(TOPIC, Set.of(GROUP)), env.admin.getBrokerLiteInfo(broker).getGroupMeta());
        env.equal("lite topics", 2, env.admin.getParentTopicInfo(broker, TOPIC).getLiteTopicCount());
        env.equal("subscriber", CLIENT, env.admin.getLiteTopicInfo(broker, TOPIC, "mine").getSubscriber().iterator().next().clientId);
        env.equal("subscribed", Set.of("%LMQ%$Rooms$mine"), env.admin.getLiteClientInfo(broker, TOPIC, GROUP, CLIENT).getLiteTopicSet());
        env.equal("position", end - 1, env.admin.getLiteGroupInfo(broker, GROUP, "mine", 5).getLiteTopicOffsetWrapper().getConsumerOffset());
        var worst = env.admin.getLiteGroupInfo(broker, GROUP, null, 5).getLagCountTopK().get(0);
        env.equal("lag", "mine 1", worst.getLiteTopic() + " " + worst.getLagCount());
        env.admin.triggerLiteDispatch(broker, GROUP, CLIENT);
    }

    void create() throws Exception {
        TopicConfig topic = new TopicConfig(TOPIC, 4, 4, 6);
        topic.setAttributes(Map.of("+message.type", "LITE"));
        env.admin.createAndUpdateTopicConfig(broker, topic);
        SubscriptionGroupConfig group = new SubscriptionGroupConfig();
        group.setGroupName(GROUP);
        group.setAttributes(new HashMap<>(Map.of("+lite.bind.topic", TOPIC)));
        env.admin.createAndUpdateSubscriptionGroupConfig(broker, group);
    }

    void subscribe() throws Exception {
        var body = new LiteSubscriptionCtlRequestBody();
        body.setSubscriptionSet(Set.of(new LiteSubscriptionDTO().setAction(LiteSubscriptionAction.PARTIAL_ADD)
            .setClientId(CLIENT).setGroup(GROUP).setTopic(TOPIC).setLiteTopicSet(Set.of("mine"))));
        RemotingCommand request = RemotingCommand.createRequestCommand(RequestCode.LITE_SUBSCRIPTION_CTL, null);
        request.setBody(body.encode());
        env.equal("subscription", 0, api.getRemotingClient().invokeSync(broker, request, PATIENCE).getCode());
    }

    List<MessageExt> pop() throws Exception {
        var header = new PopLiteMessageRequestHeader();
        header.setClientId(CLIENT);
        header.setConsumerGroup(GROUP);
        header.setTopic(TOPIC);
        header.setMaxMsgNum(32);
        header.setInvisibleTime(PATIENCE);
        header.setPollTime(PATIENCE / 2);
        header.setBornTime(System.currentTimeMillis());
        CompletableFuture<PopResult> result = new CompletableFuture<>();
        api.popLiteMessageAsync("broker-a", broker, header, PATIENCE, new PopCallback() {
            @Override
            public void onSuccess(PopResult popped) {
                result.complete(popped);
            }

            @Override
            public void onException(Throwable e) {
                result.completeExceptionally(e);
            }
        });
        return result.get().getMsgFoundList();
    }

    private void acknowledge(MessageExt message) throws Exception {
        var header = new AckMessageRequestHeader();
        header.setConsumerGroup(GROUP);
        header.setTopic(TOPIC);
        header.setLiteTopic("mine");
        header.setQueueId(0);
        header.setOffset(message.getQueueOffset());
        header.setExtraInfo(message.getProperty("POP_CK"));
        RemotingCommand request = RemotingCommand.createRequestCommand(RequestCode.ACK_MESSAGE, header);
        env.equal("acknowledgement", 0, api.getRemotingClient().invokeSync(broker, request, PATIENCE).getCode());
    }
}
