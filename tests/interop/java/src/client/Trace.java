import java.util.List;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.trace.TraceView;
import org.apache.rocketmq.common.consumer.ConsumeFromWhere;

/** Traces of a message at a broker with traceTopicEnable, looked up as mqadmin queryMsgTraceById and the dashboard do. */
final class Trace {
    static void register(Scenarios s) {
        s.add("trace.found", Trace::found);
    }

    private static void found(Env env) throws Exception {
        String topic = env.topicOnOne("Traced", 1);
        DefaultMQProducer producer = new DefaultMQProducer("p-" + topic, true, null);
        producer.setNamesrvAddr(env.shared.namesrv);
        producer.setSendMsgTimeout(60_000);
        producer.start();
        env.atEnd(producer::shutdown);
        String id = producer.send(env.message(topic, "t", "traced")).getMsgId();
        DefaultMQPushConsumer consumer = new DefaultMQPushConsumer("g-" + topic, true, null);
        consumer.setNamesrvAddr(env.shared.namesrv);
        consumer.setConsumeFromWhere(ConsumeFromWhere.CONSUME_FROM_FIRST_OFFSET);
        env.atEnd(new Received().start(consumer, topic, "*")::shutdown);
        List<String> expected = List.of("Pub p-" + topic, "SubBefore g-" + topic, "SubAfter g-" + topic);
        env.eventually("sent, received and consumed", 120, () -> steps(env, id).containsAll(expected));
    }

    private static List<String> steps(Env env, String id) throws Exception {
        try {
            return env.admin.queryMessage("RMQ_SYS_TRACE_TOPIC", id, 64, 0, Long.MAX_VALUE).getMessageList().stream()
                .flatMap(record -> TraceView.decodeFromTraceTransData(id, record).stream())
                .map(step -> step.getMsgType() + " " + step.getGroupName()).toList();
        } catch (MQClientException none) {
            return List.of();
        }
    }
}
