import java.util.Map;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.LocalTransactionState;
import org.apache.rocketmq.client.producer.TransactionListener;
import org.apache.rocketmq.client.producer.TransactionMQProducer;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/**
 * Runs a script of mqadmin commands beside a timer, a transaction that nobody ends, and three messages of which one is traced and two are
 * popped: KindsAdmin namesrvAddr script.
 */
public final class KindsAdmin {
    public static void main(String[] args) throws Exception {
        Pop.run(new Shared(args[0]), "kinds.admin", env -> {
            String topic = env.topicOnOne("kinds", 1);
            DefaultMQProducer tracing = new DefaultMQProducer("p-" + topic, true, null);
            tracing.setNamesrvAddr(args[0]);
            tracing.setSendMsgTimeout(60_000);
            tracing.start();
            String traced = tracing.send(env.message(topic, "t", "traced")).getMsgId();
            env.sendMany(topic, "m", 2);
            Popper popper = new Popper(env, topic);
            env.equal("popped", 2, popper.pop(2, Popper.HOUR).size());

            Message timer = env.message(topic, "t", "timer");
            timer.setDelayTimeMs(Popper.HOUR);
            Message half = env.message(topic, "t", "half");
            half.setKeys("open");
            // Only a check-back that a producer answers counts towards transactionCheckMax.
            TransactionMQProducer undecided = new TransactionMQProducer("undecided-" + topic);
            undecided.setNamesrvAddr(args[0]);
            undecided.setInstanceName(env.unique("undecided"));
            undecided.setSendMsgTimeout(60_000);
            undecided.setHeartbeatBrokerInterval(500);
            undecided.setTransactionListener(new TransactionListener() {
                public LocalTransactionState executeLocalTransaction(Message message, Object argument) {
                    return LocalTransactionState.UNKNOW;
                }

                public LocalTransactionState checkLocalTransaction(MessageExt message) {
                    return LocalTransactionState.UNKNOW;
                }
            });
            undecided.start();
            env.atEnd(undecided::shutdown);
            new MqAdmin(args[0]).script(args[1], Map.of(
                "BROKER", env.firstMaster().getValue(), "TOPIC", topic, "GROUP", popper.group, "TRACED_ID", traced,
                "TIMER_ID", env.producer.send(timer).getOffsetMsgId(), "HALF_ID", undecided.sendMessageInTransaction(half, null).getMsgId()));
        });
    }
}
