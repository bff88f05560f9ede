import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Set;
import java.util.TreeSet;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.Future;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import org.apache.rocketmq.client.consumer.DefaultMQPullConsumer;
import org.apache.rocketmq.client.consumer.DefaultMQPushConsumer;
import org.apache.rocketmq.client.consumer.PullResult;
import org.apache.rocketmq.client.consumer.PullStatus;
import org.apache.rocketmq.client.consumer.listener.ConsumeConcurrentlyStatus;
import org.apache.rocketmq.client.consumer.listener.MessageListenerConcurrently;
import org.apache.rocketmq.client.exception.MQClientException;
import org.apache.rocketmq.client.exception.RequestTimeoutException;
import org.apache.rocketmq.client.producer.DefaultMQProducer;
import org.apache.rocketmq.client.producer.RequestCallback;
import org.apache.rocketmq.client.producer.SendResult;
import org.apache.rocketmq.client.producer.SendStatus;
import org.apache.rocketmq.client.utils.MessageUtil;
import org.apache.rocketmq.common.message.Message;
import org.apache.rocketmq.common.message.MessageExt;

/** Requests of producers, and what consumers answer. */
final class Reply {
    private static final int ASKERS = 4;
    private static final int QUESTIONS = 25;

    static void register(Scenarios s) {
        s.add("reply.answered", Reply::answered);
        s.add("reply.too_late", Reply::tooLate);
        s.add("reply.asker_gone", Reply::askerGone);
        s.add("reply.many_askers", Reply::manyAskers);
        s.add("passed_reply", Reply::passed);
    }

    /** A consumer that answers "re: " and the question, as soon as it may. */
    private static final class Answerer {
        final CountDownLatch may = new CountDownLatch(1);
        final BlockingQueue<String> questions = new LinkedBlockingQueue<>();
        /** What became of each answer: a SendResult or an exception. */
        final BlockingQueue<Object> sent = new LinkedBlockingQueue<>();
        private final DefaultMQProducer replier;

        Answerer(Env env, String topic) throws Exception {
            replier = env.ownProducer(env.unique("replier"));
            replier.start();
            DefaultMQPushConsumer consumer = env.push(env.unique("g-reply"));
            consumer.subscribe(topic, "*");
            consumer.registerMessageListener((MessageListenerConcurrently) (list, context) -> {
                list.forEach(this::answer);
                return ConsumeConcurrentlyStatus.CONSUME_SUCCESS;
            });
            consumer.start();
        }

        private void answer(MessageExt question) {
            questions.add(Env.body(question));
            try {
                may.await();
                byte[] body = ("re: " + Env.body(question)).getBytes(StandardCharsets.UTF_8);
                sent.add(replier.send(MessageUtil.createReplyMessage(question, body)));
            } catch (Exception e) {
                sent.add(e);
            }
        }

        SendResult result() throws Exception {
            Object result = sent.poll(60, TimeUnit.SECONDS);
            if (result instanceof SendResult) {
                return (SendResult) result;
            }
            throw new Env.Failed("the answer was not sent: " + result);
        }
    }

    private static DefaultMQProducer asker(Env env) throws Exception {
        DefaultMQProducer asker = env.ownProducer(env.unique("asker"));
        asker.start();
        return asker;
    }

    private static String ask(Env env, DefaultMQProducer asker, String topic, String question) throws Exception {
        return Env.body(asker.request(env.message(topic, "t", question), 60_000));
    }

    private static void answered(Env env) throws Exception {
        String topic = env.topic("reply", 2);
        Answerer answerer = new Answerer(env, topic);
        answerer.may.countDown();
        env.equal("answer", "re: how much?", ask(env, asker(env), topic, "how much?"));
        SendResult result = answerer.result();
        env.equal("sent", SendStatus.SEND_OK, result.getSendStatus());
        env.equal("topic", "DefaultCluster_REPLY_TOPIC", result.getMessageQueue().getTopic());
        DefaultMQPullConsumer reader = env.pull(env.unique("g-replies"));
        env.eventually("the answer is stored too", 60, () -> {
            PullResult found = reader.pull(result.getMessageQueue(), "*", result.getQueueOffset(), 1);
            return found.getPullStatus() == PullStatus.FOUND && Env.body(found.getMsgFoundList().get(0)).equals("re: how much?");
        });
    }

    /** The asker knows only the broker of its topic, while the replier takes all brokers in turn. */
    private static void passed(Env env) throws Exception {
        String topic = env.topicOnOne("reply-passed", 1);
        Answerer answerer = new Answerer(env, topic);
        answerer.replier.setRetryTimesWhenSendFailed(0);
        answerer.may.countDown();
        DefaultMQProducer asker = asker(env);
        Set<String> receivers = new TreeSet<>();
        // Each thread of the consumer starts its turns at a random broker, so a few questions may miss one.
        for (int i = 0; i < 1_000 && receivers.size() < env.masters().size(); i++) {
            env.equal("answer", "re: " + i, ask(env, asker, topic, String.valueOf(i)));
            receivers.add(answerer.result().getMessageQueue().getBrokerName());
        }
        env.equal("brokers that received answers", env.masters().keySet(), receivers);
    }

    /** Who has given up gets nothing of it, and the next answer is that to the next question. */
    private static void tooLate(Env env) throws Exception {
        String topic = env.topic("reply-late", 1);
        Answerer answerer = new Answerer(env, topic);
        DefaultMQProducer asker = asker(env);
        try {
            Message answer = asker.request(env.message(topic, "t", "one"), 5_000);
            throw new Env.Failed("answered before anybody could: " + Env.body(answer));
        } catch (RequestTimeoutException e) {
            env.ok("no answer in time");
        }
        answerer.may.countDown();
        env.equal("the late answer", SendStatus.SEND_OK, answerer.result().getSendStatus());
        env.equal("the next answer", "re: two", ask(env, asker, topic, "two"));
    }

    private static void askerGone(Env env) throws Exception {
        String topic = env.topic("reply-gone", 1);
        Answerer answerer = new Answerer(env, topic);
        DefaultMQProducer asker = asker(env);
        String id = asker.buildMQClientId();
        asker.request(env.message(topic, "t", "anybody?"), new RequestCallback() {
            @Override
            public void onSuccess(Message message) {
                answerer.sent.add("answered: " + Env.body(message));
            }

            @Override
            public void onException(Throwable e) {
                // It has gone before its time was over.
            }
        }, 600_000);
        env.equal("asked", "anybody?", answerer.questions.poll(60, TimeUnit.SECONDS));
        asker.shutdown();
        answerer.may.countDown();
        Object sent = answerer.sent.poll(60, TimeUnit.SECONDS);
        env.that("the replier is told: " + sent, sent instanceof MQClientException);
        MQClientException refused = (MQClientException) sent;
        env.equal("code", 1, refused.getResponseCode());
        String remark = "push reply message fail, channel of <" + id + "> not found.";
        env.that(remark, String.valueOf(refused.getCause()).contains(remark));
    }

    private static void manyAskers(Env env) throws Exception {
        String topic = env.topic("reply-many", 4);
        Answerer answerer = new Answerer(env, topic);
        answerer.may.countDown();
        ExecutorService pool = Executors.newFixedThreadPool(ASKERS);
        env.atEnd(pool::shutdownNow);
        List<Future<Integer>> askers = new ArrayList<>();
        for (int i = 0; i < ASKERS; i++) {
            DefaultMQProducer asker = asker(env);
            String name = "asker " + i + " question ";
            askers.add(pool.submit(() -> {
                int right = 0;
                for (int question = 0; question < QUESTIONS; question++) {
                    right += ask(env, asker, topic, name + question).equals("re: " + name + question) ? 1 : 0;
                }
                return right;
            }));
        }
        for (Future<Integer> asker : askers) {
            env.equal("own answers", QUESTIONS, asker.get());
        }
    }
}
