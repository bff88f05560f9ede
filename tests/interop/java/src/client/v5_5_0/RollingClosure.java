import java.util.List;
import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import org.apache.rocketmq.acl.common.AclClientRPCHook;
import org.apache.rocketmq.acl.common.SessionCredentials;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageQueue;

/**
 * Producers that send while three containers are restarted into each stage of security: RollingClosure namesrvAddr. The topic "spread" has one master in
 * each container, and "dense" has two. The application repeats no send. Only the producer that meets the manual's conditions must see no failure.
 */
public final class RollingClosure {
    private static final int ROUTE_REFRESH_MILLIS = 500;

    public static void main(String[] args) throws Exception {
        Sender withinConditions = new Sender("one-master-per-container", "spread", 3, null);
        List<Sender> senders = List.of(
            withinConditions,
            new Sender("two-masters-per-container", "dense", 6, null),
            new Sender("fixed-queue", "spread", 1, new MessageQueue("spread", "n0a", 0)));
        for (Sender sender : senders) {
            sender.connect(args[0], false);
            sender.start();
        }
        restartAll("prepare", senders);
        want("user", senders);
        for (Sender sender : senders) {
            sender.connect(args[0], true);
        }
        restartAll("servers", senders);
        restartAll("complete", senders);
        want("new password", senders);
        awaitAllMasters(senders);
        for (Sender sender : senders) {
            String verdict = sender == withinConditions && sender.failed > 0 ? "FAIL" : "PASS";
            System.out.printf("%s %s: %d of %d sends failed %s%n", verdict, sender.getName(), sender.failed, sender.sent, sender.lastError);
        }
        System.out.flush();
        Runtime.getRuntime().halt(0);
    }

    private static void restartAll(String stage, List<Sender> senders) throws Exception {
        for (int node = 0; node < 3; node++) {
            want(stage + " " + node, senders);
        }
    }

    private static void want(String step, List<Sender> senders) throws Exception {
        awaitAllMasters(senders);
        System.out.println("WANT " + step);
        System.out.flush();
        System.in.read();
    }

    /** Waits until the producers have complete routes again, which is the purpose of the manual's pause between two restarts. */
    private static void awaitAllMasters(List<Sender> senders) throws Exception {
        for (Sender sender : senders) {
            sender.reached.clear();
            while (sender.reached.size() < sender.masters) {
                Thread.sleep(10);
            }
        }
    }

    private static final class Sender extends Thread {
        final String topic;
        final int masters;
        final MessageQueue fixedQueue;
        final Set<String> reached = ConcurrentHashMap.newKeySet();
        volatile int sent;
        volatile int failed;
        volatile String lastError = "";
        private DefaultMQProducer producer;

        Sender(String name, String topic, int masters, MessageQueue fixedQueue) {
            super(name);
            this.topic = topic;
            this.masters = masters;
            this.fixedQueue = fixedQueue;
        }

        /** Replaces the producer, as a restart of the application would. */
        synchronized void connect(String namesrv, boolean isSecured) throws Exception {
            if (producer != null) {
                producer.shutdown();
            }
            producer = new DefaultMQProducer(getName(), isSecured ? new AclClientRPCHook(new SessionCredentials("app", "app-secret")) : null);
            producer.setNamesrvAddr(namesrv);
            producer.setUseTLS(isSecured);
            producer.setPollNameServerInterval(ROUTE_REFRESH_MILLIS);
            // The result must not depend on the speed of the machine.
            producer.setSendMsgTimeout(60_000);
            producer.start();
        }

        private synchronized SendResult send(Message message) throws Exception {
            return fixedQueue == null ? producer.send(message) : producer.send(message, fixedQueue);
        }

        @Override
        public void run() {
            while (true) {
                try {
                    Thread.sleep(10);
                    sent++;
                    reached.add(send(new Message(topic, new byte[] {1})).getMessageQueue().getBrokerName());
                } catch (Exception e) {
                    failed++;
                    lastError = e.toString().lines().findFirst().orElse("");
                }
            }
        }
    }
}
