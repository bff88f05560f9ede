import static java.nio.charset.StandardCharsets.UTF_8;

import java.beans.Expression;
import java.io.BufferedReader;
import java.io.Closeable;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.Executors;
import org.apache.rocketmq.client.apis.*;
import org.apache.rocketmq.client.apis.consumer.*;
import org.apache.rocketmq.client.apis.message.*;
import org.apache.rocketmq.client.apis.producer.*;
import org.apache.rocketmq.client.java.message.MessageViewImpl;

/** Java's stock gRPC client, driven by lines: ../client.rs says which. */
public record Client(String number, String verb, Map<String, String> ask) {
    private static final ClientServiceProvider PROVIDER = ClientServiceProvider.loadService();
    private static final PrintStream OUT = new PrintStream(System.out, true, UTF_8);
    private static final Map<String, Closeable> CLIENTS = new ConcurrentHashMap<>();
    private static final Map<String, MessageView> RECEIVED = new ConcurrentHashMap<>();

    public static void main(String[] arguments) {
        var threads = Executors.newCachedThreadPool();
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> {
            String[] words = line.split("\t");
            Map<String, String> ask = new HashMap<>();
            for (int i = 2; i < words.length; i++) {
                String[] pair = words[i].split("=", 2);
                ask.put(pair[0], pair[1]);
            }
            threads.execute(new Client(words[0], words[1], ask)::answer);
        });
        Runtime.getRuntime().halt(0);
    }

    private void answer() {
        try {
            say("ok", carryOut());
        } catch (Throwable error) {
            StringBuilder text = new StringBuilder("text=");
            for (Throwable cause = error; cause != null; cause = cause.getCause()) {
                text.append(cause).append("; ");
            }
            say("error", text.toString());
        }
    }

    private void say(String kind, String... fields) {
        OUT.println(number + "\t" + kind + "\t" + String.join("\t", fields).replace('\n', ' '));
    }

    /** Prints a message and returns its body. */
    private String show(MessageView message) {
        String body = UTF_8.decode(message.getBody()).toString();
        say("message",
            "id=" + message.getMessageId(),
            "topic=" + message.getTopic(),
            "body=" + body,
            "tag=" + message.getTag().orElse(""),
            "key=" + String.join(" ", message.getKeys()),
            "color=" + message.getProperties().getOrDefault("color", ""),
            "order=" + message.getMessageGroup().orElse(""),
            "lite=" + message.getLiteTopic().orElse(""),
            "offset=" + ((MessageViewImpl) message).getOffset(),
            "attempt=" + message.getDeliveryAttempt());
        return body;
    }

    private String carryOut() throws Exception {
        String name = ask.getOrDefault("client", number);
        Closeable client = CLIENTS.get(name);
        MessageView named = RECEIVED.get(name + ask.get("id"));
        Duration invisible = Duration.ofSeconds(Long.parseLong(ask.getOrDefault("invisible", "0")));
        switch (verb) {
            case "send" -> {
                SendReceipt receipt = send((Producer) client);
                return "id=" + receipt.getMessageId() + "\thandle=" + receipt.getRecallHandle();
            }
            case "recall" -> {
                return "id=" + ((Producer) client).recallMessage(ask.get("topic"), ask.get("handle")).getMessageId();
            }
            case "receive" -> {
                for (Object received : (List<?>) call(client, "receive", 32, invisible)) {
                    MessageView message = (MessageView) received;
                    RECEIVED.put(name + message.getMessageId(), message);
                    show(message);
                }
            }
            case "ack" -> call(client, "ack", named);
            case "change" -> call(client, "changeInvisibleDuration", named, invisible);
            case "subscribe" -> call(client, "subscribeLite", ask.get("lite"));
            case "close" -> client.close();
            default -> CLIENTS.put(name, start());
        }
        return "";
    }

    /** Calls a method by name. LiteSimpleConsumer shares no interface with the other consumers, and 5.2.0 lacks it. */
    private static Object call(Object target, String method, Object... arguments) throws Exception {
        return new Expression(target, method, arguments).getValue();
    }

    private Closeable start() throws Exception {
        String topic = ask.get("topic");
        String group = ask.get("group");
        ClientConfigurationBuilder builder = ClientConfiguration.newBuilder().setEndpoints(ask.get("endpoint"))
            .enableSsl(!"false".equals(ask.get("tls")));
        if (!"default".equals(ask.get("timeout"))) {
            builder.setRequestTimeout(Duration.ofSeconds(30));
        }
        if (ask.containsKey("user")) {
            builder.setCredentialProvider(new StaticSessionCredentialsProvider(ask.get("user"), ask.get("secret")));
        }
        ClientConfiguration configuration = builder.build();
        var subscription = Map.of(topic, ask.containsKey("sql")
            ? new FilterExpression(ask.get("sql"), FilterExpressionType.SQL92)
            : new FilterExpression(ask.getOrDefault("tags", "*")));
        TransactionChecker checker =
            message -> show(message).startsWith("commit") ? TransactionResolution.COMMIT : TransactionResolution.ROLLBACK;
        MessageListener listener = message -> show(message).startsWith("fail") ? ConsumeResult.FAILURE : ConsumeResult.SUCCESS;
        return switch (verb) {
            case "producer" -> PROVIDER.newProducerBuilder().setClientConfiguration(configuration)
                .setTopics(topic).setTransactionChecker(checker).build();
            case "simple" -> PROVIDER.newSimpleConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(group)
                .setSubscriptionExpressions(subscription).setAwaitDuration(Duration.ofSeconds(5)).build();
            case "push" -> PROVIDER.newPushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(group)
                .setSubscriptionExpressions(subscription).setMessageListener(listener).build();
            case "lite-push" -> PROVIDER.newLitePushConsumerBuilder().setClientConfiguration(configuration).setConsumerGroup(group)
                .bindTopic(topic).setMessageListener(listener).build();
            case "lite-simple" -> {
                Object lite = call(PROVIDER, "newLiteSimpleConsumerBuilder");
                call(lite, "setClientConfiguration", configuration);
                call(lite, "setConsumerGroup", group);
                call(lite, "bindTopic", topic);
                call(lite, "setAwaitDuration", Duration.ofSeconds(5));
                yield (Closeable) call(lite, "build");
            }
            default -> throw new IllegalArgumentException("unknown verb " + verb);
        };
    }

    private SendReceipt send(Producer producer) throws ClientException {
        MessageBuilder message = PROVIDER.newMessageBuilder().setTopic(ask.get("topic")).setBody(ask.get("body").getBytes(UTF_8));
        ask.forEach((key, value) -> {
            switch (key) {
                case "tag" -> message.setTag(value);
                case "key" -> message.setKeys(value);
                case "color" -> message.addProperty(key, value);
                case "order" -> message.setMessageGroup(value);
                case "lite" -> message.setLiteTopic(value);
                case "at" -> message.setDeliveryTimestamp(Long.parseLong(value) * 1000);
                default -> { }
            }
        });
        if (!ask.containsKey("transaction")) {
            return producer.send(message.build());
        }
        Transaction transaction = producer.beginTransaction();
        SendReceipt receipt = producer.send(message.build(), transaction);
        switch (ask.get("transaction")) {
            case "commit" -> transaction.commit();
            case "rollback" -> transaction.rollback();
            default -> { }
        }
        return receipt;
    }
}
