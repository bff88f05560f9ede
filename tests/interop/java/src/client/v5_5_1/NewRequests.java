import java.util.List;
import java.util.Map;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.remoting.protocol.RemotingCommand;
import org.apache.rocketmq.remoting.protocol.RequestCode;
import org.apache.rocketmq.remoting.protocol.header.NotificationRequestHeader;
import org.apache.rocketmq.remoting.protocol.header.NotificationResponseHeader;

/** Makes the requests that are new in RocketMQ 5.5.1: NewRequests namesrvAddr. */
public final class NewRequests {
    private static final int PATIENCE = LiteTopics.PATIENCE;

    private final Env env;
    private final LiteTopics lite;

    private NewRequests(Env env) throws Exception {
        this.env = env;
        lite = new LiteTopics(env);
    }

    public static void main(String[] args) {
        try {
            NewRequests requests = new NewRequests(new Env(new Shared(args[0]), Map.of(), "new"));
            requests.notifyLiteConsumer();
            requests.deleteLists();
            System.out.println("PASS new");
        } catch (Throwable e) {
            System.out.println("FAIL new " + e);
            e.printStackTrace();
        }
        Runtime.getRuntime().halt(0);
    }

    private void notifyLiteConsumer() throws Exception {
        lite.create();
        env.awaitRoute(LiteTopics.TOPIC, 1);
        lite.subscribe();
        send("other");
        env.equal("another lite topic", false, hasMessages(100));
        send("mine");
        env.equal("the subscribed lite topic", true, hasMessages(PATIENCE / 2));
        env.equal("popped", List.of("mine"), Env.bodies(lite.pop()));
    }

    private void deleteLists() throws Exception {
        List<String> topics = List.of(LiteTopics.TOPIC, env.topicOnOne("Listed", 1));
        lite.api.deleteTopicInBrokerList(lite.broker, topics, PATIENCE);
        var topicsLeft = env.admin.getAllTopicConfig(lite.broker, PATIENCE).getTopicConfigTable();
        env.that("topics deleted", topics.stream().noneMatch(topicsLeft::containsKey));
        lite.api.deleteSubscriptionGroupList(lite.broker, List.of(LiteTopics.GROUP, "unknown"), true, PATIENCE);
        var groupsLeft = env.admin.getAllSubscriptionGroup(lite.broker, PATIENCE).getSubscriptionGroupTable();
        env.that("group deleted", !groupsLeft.containsKey(LiteTopics.GROUP));
    }

    private void send(String liteTopic) throws Exception {
        Message message = env.message(LiteTopics.TOPIC, "t", liteTopic);
        MessageAccessor.setLiteTopic(message, liteTopic);
        env.producer.send(message);
    }

    private boolean hasMessages(long pollMillis) throws Exception {
        var header = new NotificationRequestHeader();
        header.setLiteConsumer(true);
        header.setClientId(LiteTopics.CLIENT);
        header.setConsumerGroup(LiteTopics.GROUP);
        header.setTopic(LiteTopics.TOPIC);
        header.setQueueId(-1);
        header.setPollTime(pollMillis);
        header.setBornTime(System.currentTimeMillis());
        RemotingCommand request = RemotingCommand.createRequestCommand(RequestCode.NOTIFICATION, header);
        RemotingCommand response = lite.api.getRemotingClient().invokeSync(lite.broker, request, PATIENCE);
        env.equal("notification", 0, response.getCode());
        return response.decodeCommandCustomHeader(NotificationResponseHeader.class).isHasMsg();
    }
}
