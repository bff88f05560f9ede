import java.util.List;
import java.util.Map;
import org.apache.rocketmq.client.exception.MQBrokerException;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageAccessor;
import org.apache.rocketmq.common.message.MessageExt;

/** Messages with a time of delivery. A client before 5.0 has no method for it and sets the property. */
final class Timer {
    static void register(Scenarios s) {
        s.add("timer.forms", Timer::forms);
        s.add("timer.limit", Timer::limit);
    }

    private static Message timed(Env env, String topic, String property, long value) {
        Message message = env.message(topic, "tag", property);
        MessageAccessor.putProperty(message, property, Long.toString(value));
        return message;
    }

    private static void forms(Env env) throws Exception {
        String topic = env.topicOnOne("timer", 3);
        var queue = env.queues(topic).get(2);
        Received received = new Received();
        received.start(env.push(env.unique("g-timer")), topic, "tag");
        long due = System.currentTimeMillis() + 2000;
        for (var form : Map.of("TIMER_DELAY_SEC", 2L, "TIMER_DELAY_MS", 2000L, "TIMER_DELIVER_MS", due).entrySet()) {
            env.producer.send(timed(env, topic, form.getKey(), form.getValue()), queue);
        }
        env.eventually("three timers", 60, () -> received.distinct().size() == 3);
        env.equal("stored", 3L, env.stored(topic));
        for (MessageExt m : received.snapshot()) {
            env.that(Env.body(m) + " is late by " + (m.getStoreTimestamp() - due) + " ms", m.getStoreTimestamp() >= due);
            env.equal("queue", 2, m.getQueueId());
            var added = List.of("TIMER_OUT_MS", "TIMER_ENQUEUE_MS", "TIMER_DEQUEUE_MS", "REAL_TOPIC", "REAL_QID");
            if (Env.body(m).equals("TIMER_DELAY_SEC")) {
                env.that("properties of the wheel: " + m.getProperties(), m.getProperties().keySet().containsAll(added));
            }
        }
    }

    private static void limit(Env env) throws Exception {
        String topic = env.topicOnOne("timer-limit", 1);
        try {
            env.producer.send(timed(env, topic, "TIMER_DELAY_SEC", 4 * 24 * 3600));
            throw new Env.Failed("a delay of four days is taken");
        } catch (MQBrokerException e) {
            env.equal(e.getErrorMessage(), 13, e.getResponseCode());
        }
    }
}
