import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.MessageSelector;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.consumer.rebalance.AllocateMessageQueueByConfig;
import org.apache.rocketmq.common.message.MessageExt;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Remoting push consumers that are controlled with the verbs "push" and "close" of tests/interop/grpc/client.rs.
 *
 * The endpoint is a NameServer address. With queue=N, a consumer reads only that queue of the broker "a". With
 * balance=broker, the broker assigns its queues. A delivery has popped=true if it has a receipt handle.
 */
public final class PushConsumers {
    public static void main(String[] args) {
        Map<String, DefaultMQPushConsumer> consumers = new HashMap<>();
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> {
            String[] words = line.split("\t");
            Map<String, String> options = new HashMap<>();
            for (int i = 2; i < words.length; i++) {
                String[] pair = words[i].split("=", 2);
                options.put(pair[0], pair[1]);
            }
            try {
                if (words[1].equals("close")) {
                    consumers.remove(options.get("client")).shutdown();
                } else {
                    consumers.put(words[0], start(words[0], options));
                }
                System.out.println(words[0] + "\tok");
            } catch (Exception e) {
                System.out.println(words[0] + "\terror\ttext=" + e);
            }
        });
        Runtime.getRuntime().halt(0);
    }

    private static DefaultMQPushConsumer start(String number, Map<String, String> options) throws Exception {
        String topic = options.get("topic");
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer(options.get("group"));
        consumer.setNamesrvAddr(options.get("endpoint"));
        consumer.setPollNameServerInterval(1_000);
        consumer.setMqClientApiTimeout(30_000);
        consumer.setAwaitTerminationMillisWhenShutdown(60_000);
        consumer.setClientRebalance(!"broker".equals(options.get("balance")));
        if (options.containsKey("queue")) {
            AllocateMessageQueueByConfig strategy = new AllocateMessageQueueByConfig();
            strategy.setMessageQueueList(List.of(new MessageQueue(topic, "a", Integer.parseInt(options.get("queue")))));
            consumer.setAllocateMessageQueueStrategy(strategy);
        }
        consumer.subscribe(topic, options.containsKey("sql")
            ? MessageSelector.bySql(options.get("sql"))
            : MessageSelector.byTag(options.getOrDefault("tags", "*")));
        // One thread reports the messages of a queue in their order.
        consumer.setConsumeThreadMin(1);
        consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
            MessageExt message = messages.get(0);
            String body = new String(message.getBody(), UTF_8);
            System.out.println(String.join("\t", number, "message", "topic=" + message.getTopic(), "body=" + body,
                "attempt=" + (message.getReconsumeTimes() + 1), "popped=" + (message.getProperty("POP_CK") != null)));
            return body.startsWith("fail") ? ConsumeConcurrentlyStatus.RECONSUME_LATER : ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
        });
        consumer.start();
        return consumer;
    }
}
