import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.HashMap;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import org.apache.rocketmq.client.ClientConfig;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;
import org.apache.rocketmq.common.message.Message;

/**
 * The stock remoting client behind the line protocol of grpc/client.rs, so that a test can treat both families alike.
 *
 * It knows the verbs producer, push, send and close. The endpoint is the namesrvAddr, and poll is the pollNameServerInterval.
 */
public final class LineClient {
    private static final Map<String, ClientConfig> CLIENTS = new ConcurrentHashMap<>();

    public static void main(String[] args) {
        ExecutorService threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> threads.execute(() -> answer(line)));
        Runtime.getRuntime().halt(0);
    }

    private static void answer(String line) {
        String[] words = line.split("\t");
        Map<String, String> fields = new HashMap<>();
        for (int index = 2; index < words.length; index++) {
            String[] pair = words[index].split("=", 2);
            fields.put(pair[0], pair[1]);
        }
        try {
            execute(words[0], words[1], fields);
            System.out.println(words[0] + "\tok");
        } catch (Throwable error) {
            System.out.println(words[0] + "\terror\ttext=" + error.toString().replace('\n', ' '));
        }
    }

    private static void execute(String number, String verb, Map<String, String> fields) throws Exception {
        switch (verb) {
            case "producer" -> configure(new DefaultMQProducer("lines"), number, fields).start();
            case "push" -> {
                DefaultMQPushConsumer consumer = configure(new DefaultMQPushConsumer(fields.get("group")), number, fields);
                consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
                consumer.subscribe(fields.get("topic"), "*");
                consumer.registerMessageListener((MessageListenerConcurrently) (messages, context) -> {
                    messages.forEach(message -> System.out.println(number + "\tmessage\tbody=" + new String(message.getBody(), UTF_8)));
                    return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
                });
                consumer.start();
            }
            case "send" -> {
                DefaultMQProducer producer = (DefaultMQProducer) CLIENTS.get(fields.get("client"));
                SendStatus status = producer.send(new Message(fields.get("topic"), fields.get("body").getBytes(UTF_8))).getSendStatus();
                if (status != SendStatus.SEND_OK) {
                    throw new IllegalStateException(status.toString());
                }
            }
            case "close" -> {
                ClientConfig client = CLIENTS.remove(fields.get("client"));
                if (client instanceof DefaultMQProducer producer) {
                    producer.shutdown();
                } else {
                    ((DefaultMQPushConsumer) client).shutdown();
                }
            }
            default -> throw new IllegalArgumentException("unknown verb " + verb);
        }
    }

    private static <T extends ClientConfig> T configure(T client, String number, Map<String, String> fields) {
        client.setNamesrvAddr(fields.get("endpoint"));
        client.setInstanceName(UUID.randomUUID().toString());
        if (fields.containsKey("poll")) {
            client.setPollNameServerInterval(Integer.parseInt(fields.get("poll")));
        }
        CLIENTS.put(number, client);
        return client;
    }
}
