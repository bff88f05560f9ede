package interop;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.spring.annotation.ConsumeMode;
import org.apache.rocketmq.spring.annotation.RocketMQMessageListener;
import org.apache.rocketmq.spring.annotation.RocketMQTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionListener;
import org.apache.rocketmq.spring.core.RocketMQLocalTransactionState;
import org.apache.rocketmq.spring.core.RocketMQTemplate;
import org.springframework.boot.SpringApplication;
import org.springframework.boot.autoconfigure.SpringBootApplication;
import org.springframework.context.ApplicationContext;
import org.springframework.messaging.Message;
import org.springframework.messaging.support.MessageBuilder;
import org.springframework.stereotype.Component;

/**
 * A Spring Boot application that sends with RocketMQTemplate and receives with annotated listeners.
 *
 * <p>Usage: {@code interop.SpringClient NAMESRV}. The broker must create topics on first use. The program prints a PASS
 * or FAIL line for each scenario, and exits with 0 only if all of them pass.
 */
@SpringBootApplication
public class SpringClient {
    private static final long SEND_TIMEOUT_MILLIS = 30_000;
    private static final long RECEIVE_TIMEOUT_SECONDS = 120;

    private interface Scenario {
        void run(RocketMQTemplate template, ApplicationContext context) throws Exception;
    }

    public static void main(String[] arguments) {
        SpringApplication application = new SpringApplication(SpringClient.class);
        application.setDefaultProperties(Map.of(
                "rocketmq.name-server", arguments[0],
                "rocketmq.producer.group", "spring-producer",
                "rocketmq.producer.send-message-timeout", SEND_TIMEOUT_MILLIS,
                "spring.main.banner-mode", "off",
                "logging.level.root", "WARN"));
        ApplicationContext context = application.run();
        boolean passed = run("sync", SpringClient::sync, context)
                & run("ordered", SpringClient::ordered, context)
                & run("delayed", SpringClient::delayed, context)
                & run("transactional", SpringClient::transactional, context);
        System.exit(passed ? 0 : 1);
    }

    private static boolean run(String name, Scenario scenario, ApplicationContext context) {
        try {
            scenario.run(context.getBean(RocketMQTemplate.class), context);
            System.out.println("PASS " + name);
            return true;
        } catch (Exception | AssertionError error) {
            System.out.println("FAIL " + name + " " + error);
            return false;
        }
    }

    /** The payload travels as JSON, and the listener's tag filter drops the first message. */
    private static void sync(RocketMQTemplate template, ApplicationContext context) throws Exception {
        sent(template.syncSend("SpringSync:draft", new Order("filtered")));
        sent(template.syncSend("SpringSync:paid", new Order("tea")));
        Inbox inbox = context.getBean(SyncListener.class);
        expect(List.of("tea"), inbox.take(1));
        expect(null, inbox.bodies.poll(1, TimeUnit.SECONDS));
    }

    private static void ordered(RocketMQTemplate template, ApplicationContext context) throws Exception {
        List<String> steps = IntStream.range(0, 20).mapToObj(step -> "step " + step).collect(Collectors.toList());
        for (String step : steps) {
            sent(template.syncSendOrderly("SpringOrdered", step, "one key"));
        }
        expect(steps, context.getBean(OrderedListener.class).take(steps.size()));
    }

    private static void delayed(RocketMQTemplate template, ApplicationContext context) throws Exception {
        Inbox inbox = context.getBean(DelayedListener.class);
        // The listener must be consuming already, or its startup time would pass for the delay.
        sent(template.syncSend("SpringDelayed", "now"));
        expect(List.of("now"), inbox.take(1));

        long start = System.currentTimeMillis();
        sent(template.syncSend("SpringDelayed", message("level"), SEND_TIMEOUT_MILLIS, 1));
        expect(List.of("level"), inbox.take(1));
        notBefore(start + 1000);

        // Timers have a precision of one second.
        start = System.currentTimeMillis();
        sent(template.syncSendDelayTimeSeconds("SpringDelayed", "timer", 3));
        expect(List.of("timer"), inbox.take(1));
        notBefore(start + 2000);
    }

    private static void transactional(RocketMQTemplate template, ApplicationContext context) throws Exception {
        for (RocketMQLocalTransactionState outcome :
                List.of(RocketMQLocalTransactionState.ROLLBACK, RocketMQLocalTransactionState.COMMIT)) {
            sent(template.sendMessageInTransaction("SpringTransactional", message(outcome.name()), outcome));
        }
        Inbox inbox = context.getBean(TransactionalListener.class);
        expect(List.of("COMMIT"), inbox.take(1));
        expect(null, inbox.bodies.poll(1, TimeUnit.SECONDS));
    }

    private static Message<String> message(String body) {
        return MessageBuilder.withPayload(body).build();
    }

    private static void sent(SendResult result) {
        expect(SendStatus.SEND_OK, result.getSendStatus());
    }

    private static void notBefore(long earliest) {
        long early = earliest - System.currentTimeMillis();
        if (early > 0) {
            throw new AssertionError("the message arrived " + early + " ms early");
        }
    }

    private static void expect(Object expected, Object actual) {
        if (!Objects.equals(expected, actual)) {
            throw new AssertionError("expected " + expected + ", got " + actual);
        }
    }

    public static class Order {
        public String item;

        public Order() {}

        Order(String item) {
            this.item = item;
        }
    }

    /** Collects what a listener receives. */
    abstract static class Inbox {
        final BlockingQueue<String> bodies = new LinkedBlockingQueue<>();

        List<String> take(int count) throws InterruptedException {
            List<String> taken = new ArrayList<>();
            while (taken.size() < count) {
                String body = bodies.poll(RECEIVE_TIMEOUT_SECONDS, TimeUnit.SECONDS);
                if (body == null) {
                    throw new AssertionError("timed out after receiving " + taken);
                }
                taken.add(body);
            }
            return taken;
        }
    }

    @Component
    @RocketMQMessageListener(topic = "SpringSync", selectorExpression = "paid", consumerGroup = "spring-sync")
    public static class SyncListener extends Inbox implements RocketMQListener<Order> {
        @Override
        public void onMessage(Order order) {
            bodies.add(order.item);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "SpringOrdered", consumeMode = ConsumeMode.ORDERLY, consumerGroup = "spring-ordered")
    public static class OrderedListener extends Inbox implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            bodies.add(body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "SpringDelayed", consumerGroup = "spring-delayed")
    public static class DelayedListener extends Inbox implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            bodies.add(body);
        }
    }

    @Component
    @RocketMQMessageListener(topic = "SpringTransactional", consumerGroup = "spring-transactional")
    public static class TransactionalListener extends Inbox implements RocketMQListener<String> {
        @Override
        public void onMessage(String body) {
            bodies.add(body);
        }
    }

    /** Ends each transaction with the outcome that its sender passed as the argument. */
    @RocketMQTransactionListener
    public static class Transactions implements RocketMQLocalTransactionListener {
        @Override
        public RocketMQLocalTransactionState executeLocalTransaction(Message message, Object outcome) {
            return (RocketMQLocalTransactionState) outcome;
        }

        @Override
        public RocketMQLocalTransactionState checkLocalTransaction(Message message) {
            return RocketMQLocalTransactionState.UNKNOWN;
        }
    }
}
