import java.nio.ByteBuffer;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.ElectionType;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** The loads of the part `groups`. Each group is a partition with a replica on every node. A node's ID is its index. */
public final class KafkaGroupsDriver extends Driver {
    private static final long POLL_MILLIS = 250;

    private final List<String> nodes;
    private final Admin admin;
    private String topic;
    private int topicsCreated;
    private List<TopicPartition> partitions;
    /** The producers are assigned to the partitions in turn. */
    private List<KafkaProducer<byte[], byte[]>> producers;
    private KafkaConsumer<byte[], byte[]> consumer;
    private CompletableFuture<Void> consuming;
    /** Gets a permit for each message that the consumer receives. */
    private final Semaphore received = new Semaphore(0);

    public static void main(String[] arguments) {
        new KafkaGroupsDriver(List.of(arguments).subList(1, arguments.length)).serve(arguments[0]);
    }

    private KafkaGroupsDriver(List<String> nodes) {
        this.nodes = nodes;
        admin = Admin.create(Map.of("bootstrap.servers", nodes));
    }

    @Override
    void run(String load, double seconds, long amount) throws Exception {
        switch (load) {
            case "create-groups" -> createGroups((int) amount);
            case "await-groups" -> awaitGroups();
            case "synchronous" -> sendSynchronously(seconds, amount);
            case "pipelined" -> pipeline(producers.size(), (int) amount, seconds, 0, (index, done) ->
                    producers.get(index).send(record(index, BODY), (metadata, error) -> done.accept(error)));
            case "subscribe" -> subscribe();
            case "consumed" -> {
                received.drainPermits();
                sendSynchronously(seconds, amount);
                acquire(received, messages.intValue());
            }
            case "unsubscribe" -> {
                consumer.wakeup();
                consuming.get();
                consumer = null;
            }
            default -> throw new IllegalArgumentException(load);
        }
    }

    /** Replaces the topic and the producers. A partition's first replica is its preferred leader. */
    private void createGroups(int count) throws Exception {
        if (topic != null) {
            producers.forEach(KafkaProducer::close);
            admin.deleteTopics(List.of(topic)).all().get();
        }
        while (admin.describeCluster().nodes().get().size() < nodes.size()) {
            Thread.sleep(POLL_MILLIS);
        }
        topic = "bench-" + topicsCreated++;
        Map<Integer, List<Integer>> replicas = new HashMap<>();
        for (int group = 0; group < count; group++) {
            replicas.put(group, IntStream.range(group, group + nodes.size()).mapToObj(id -> id % nodes.size()).toList());
        }
        admin.createTopics(List.of(new NewTopic(topic, replicas).configs(Map.of("min.insync.replicas", "2")))).all().get();
        partitions = IntStream.range(0, count).mapToObj(index -> new TopicPartition(topic, index)).toList();
        producers = Stream.generate(this::producer).limit(count * Math.max(1, THREADS / count)).toList();
    }

    private KafkaProducer<byte[], byte[]> producer() {
        // By default, a producer waits 5 ms for further messages, which a synchronous caller never sends.
        Map<String, Object> settings = Map.of("bootstrap.servers", nodes, "acks", "all", "linger.ms", 0);
        var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer());
        producer.partitionsFor(topic);
        return producer;
    }

    /** Waits until every partition has its preferred leader and all its replicas are in sync. */
    private void awaitGroups() throws Exception {
        while (true) {
            try {
                var states = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions().stream();
                if (states.allMatch(state -> state.isr().size() == nodes.size() && state.replicas().get(0).equals(state.leader()))) {
                    return;
                }
                admin.electLeaders(ElectionType.PREFERRED, Set.copyOf(partitions)).partitions().get();
            } catch (ExecutionException error) {
                // A node may not know the new topic yet.
                if (!(error.getCause() instanceof RetriableException)) {
                    throw error;
                }
            }
            Thread.sleep(POLL_MILLIS);
        }
    }

    /** Each message begins with its due time. If there is a consumer, latency ends when that receives the message. */
    private void sendSynchronously(double seconds, long rate) throws Exception {
        schedule(producers.size(), partitions.size(), seconds, rate, (index, start) -> {
            try {
                producers.get(index).send(record(index, ByteBuffer.wrap(BODY.clone()).putLong(start).array())).get();
                messages.incrementAndGet();
                if (consumer == null) {
                    recordLatencySince(start);
                }
            } catch (ExecutionException error) {
                recordFailure(error);
            }
            return true;
        });
    }

    private ProducerRecord<byte[], byte[]> record(int producer, byte[] body) {
        return new ProducerRecord<>(topic, producer % partitions.size(), null, body);
    }

    /** Starts one consumer for all partitions. It has no group and commits no offsets, which costs the nodes least. */
    private void subscribe() {
        Map<String, Object> settings = Map.of("bootstrap.servers", nodes);
        consumer = new KafkaConsumer<>(settings, new ByteArrayDeserializer(), new ByteArrayDeserializer());
        consumer.assign(partitions);
        consumer.endOffsets(partitions).forEach(consumer::seek);
        consuming = CompletableFuture.runAsync(this::consume);
    }

    private void consume() {
        try {
            while (true) {
                var records = consumer.poll(Duration.ofSeconds(1));
                records.forEach(record -> recordLatencySince(ByteBuffer.wrap(record.value()).getLong()));
                received.release(records.count());
            }
        } catch (WakeupException unsubscribed) {
            consumer.close();
        }
    }
}
