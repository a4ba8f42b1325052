// What programs do with Kafka's Java client: Client.java HOST:PORT

import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collection;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Set;
import java.util.TreeMap;
import java.util.UUID;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.AlterConfigOp;
import org.apache.kafka.clients.admin.ConfigEntry;
import org.apache.kafka.clients.admin.NewPartitions;
import org.apache.kafka.clients.admin.NewTopic;
import org.apache.kafka.clients.admin.OffsetSpec;
import org.apache.kafka.clients.admin.RecordsToDelete;
import org.apache.kafka.clients.admin.TransactionState;
import org.apache.kafka.clients.consumer.ConsumerRecord;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.consumer.OffsetAndMetadata;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.InvalidProducerEpochException;
import org.apache.kafka.common.errors.ProducerFencedException;
import org.apache.kafka.common.errors.TopicExistsException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Client {
    static final int PER_CODEC = 200;
    static final Duration TIMEOUT = Duration.ofSeconds(30);
    /** Time of the first record; each later one is a second younger. */
    static final long FIRST_STAMP = System.currentTimeMillis() - 3_600_000;

    final String brokers;
    final Admin admin;
    final String topic = "java-" + UUID.randomUUID().toString().substring(0, 8);
    final List<TopicPartition> partitions = IntStream.range(0, 3).mapToObj(partition -> new TopicPartition(topic, partition)).toList();

    Client(String brokers) {
        this.brokers = brokers;
        this.admin = Admin.create(Map.of("bootstrap.servers", brokers));
    }

    static void check(String what, Object got, Object wanted) {
        if (!Objects.equals(got, wanted)) {
            throw new IllegalStateException(what + ": got " + got + ", not " + wanted);
        }
    }

    void create() throws Exception {
        List<NewTopic> topics = List.of(new NewTopic(topic, 3, (short) 3).configs(Map.of("retention.ms", "604800000")));
        admin.createTopics(topics).all().get();
        try {
            admin.createTopics(topics).all().get();
            check("creating a topic twice", "no error", "an error");
        } catch (ExecutionException error) {
            check("creating a topic twice", error.getCause().getClass(), TopicExistsException.class);
        }
        var described = admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic);
        check("replicas of each partition", described.partitions().stream().map(each -> each.replicas().size()).toList(), List.of(3, 3, 3));
    }

    /** Returns the values by partition. */
    Map<Integer, List<String>> produce() throws Exception {
        Map<Integer, List<String>> values = new TreeMap<>(Map.of(0, new ArrayList<>(), 1, new ArrayList<>(), 2, new ArrayList<>()));
        int number = 0;
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            Map<String, Object> config = Map.of("bootstrap.servers", brokers, "compression.type", codec);
            try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
                Map<Future<RecordMetadata>, Long> sent = new HashMap<>();
                for (int i = 0; i < PER_CODEC; i++, number++) {
                    String value = codec + " " + number + " " + "x".repeat(100);
                    var record = new ProducerRecord<>(topic, number % 3, FIRST_STAMP + number * 1000L, Integer.toString(number), value);
                    record.headers().add("codec", codec.getBytes(StandardCharsets.UTF_8));
                    sent.put(producer.send(record), (long) values.get(number % 3).size());
                    values.get(number % 3).add(value);
                }
                for (var each : sent.entrySet()) {
                    check("offset with " + codec, each.getKey().get().offset(), each.getValue());
                }
            }
        }
        return values;
    }

    KafkaConsumer<String, String> consumer(String group, String protocol) {
        Map<String, Object> config = Map.of(
            "bootstrap.servers", brokers, "group.id", group, "group.protocol", protocol,
            "auto.offset.reset", "earliest", "enable.auto.commit", false);
        var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(topic));
        return consumer;
    }

    Map<Integer, List<String>> read(KafkaConsumer<String, String> consumer, int count) {
        Map<Integer, List<String>> values = new TreeMap<>(Map.of(0, new ArrayList<>(), 1, new ArrayList<>(), 2, new ArrayList<>()));
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        while (count > 0) {
            check("records that did not come in time", System.nanoTime() < deadline ? 0 : count, 0);
            for (ConsumerRecord<String, String> record : consumer.poll(Duration.ofMillis(200))) {
                String[] words = record.value().split(" ");
                check("key", record.key(), words[1]);
                check("header", new String(record.headers().lastHeader("codec").value(), StandardCharsets.UTF_8), words[0]);
                check("time", record.timestamp(), FIRST_STAMP + Long.parseLong(words[1]) * 1000);
                values.get(record.partition()).add(record.value());
                count--;
            }
        }
        return values;
    }

    /** Waits until two members have all partitions between them, and each has some. */
    void share(KafkaConsumer<String, String> first, KafkaConsumer<String, String> second) {
        long deadline = System.nanoTime() + TIMEOUT.toNanos();
        while (first.assignment().isEmpty() || second.assignment().isEmpty() || first.assignment().size() + second.assignment().size() != 3) {
            check("partitions of two members, too late", System.nanoTime() < deadline ? "" : first.assignment() + " and " + second.assignment(), "");
            check("records before there are any", first.poll(Duration.ofMillis(50)).count() + second.poll(Duration.ofMillis(50)).count(), 0);
        }
    }

    /** One member reads everything and commits; a group of two goes on where it stopped. */
    String consume(Map<Integer, List<String>> values, String protocol) throws Exception {
        String group = topic + "-" + protocol;
        try (var first = consumer(group, protocol); var second = consumer(group, protocol)) {
            check("what " + group + " read", read(first, 5 * PER_CODEC), values);
            first.commitSync(TIMEOUT);
            share(first, second);
            var described = admin.describeConsumerGroups(List.of(group)).all().get().get(group);
            check("members of the group", described.members().size(), 2);
        }
        check("committed offsets", committed(group), Map.of(0, 334L, 1, 333L, 2, 333L));
        return group;
    }

    Map<Integer, Long> committed(String group) throws Exception {
        Map<TopicPartition, OffsetAndMetadata> offsets = admin.listConsumerGroupOffsets(group).partitionsToOffsetAndMetadata().get();
        return offsets.entrySet().stream().collect(Collectors.toMap(each -> each.getKey().partition(), each -> each.getValue().offset()));
    }

    /** Offsets in the order of partitions. */
    List<Long> offsets(OffsetSpec wanted) throws Exception {
        var found = admin.listOffsets(partitions.stream().collect(Collectors.toMap(each -> each, each -> wanted))).all().get();
        return partitions.stream().map(partition -> found.get(partition).offset()).toList();
    }

    void lookUp() throws Exception {
        // Record 500 is in partition 2, and the next ones are in 0 and 1.
        check("offsets by time", offsets(OffsetSpec.forTimestamp(FIRST_STAMP + 499_001)), List.of(167L, 167L, 166L));
        check("offsets of a time after the last record", offsets(OffsetSpec.forTimestamp(FIRST_STAMP + 7_200_000)), List.of(-1L, -1L, -1L));
        check("offsets of the newest records", offsets(OffsetSpec.maxTimestamp()), List.of(333L, 332L, 332L));
        check("first offsets", offsets(OffsetSpec.earliest()), List.of(0L, 0L, 0L));
        check("last offsets", offsets(OffsetSpec.latest()), List.of(334L, 333L, 333L));
    }

    Set<String> groups() throws Exception {
        return admin.listGroups().all().get().stream().map(each -> each.groupId()).collect(Collectors.toSet());
    }

    void list(Collection<String> groups) throws Exception {
        check("topic in the list", admin.listTopics().names().get().contains(topic), true);
        check("groups in the list", groups().containsAll(groups), true);
        check("brokers", admin.describeCluster().nodes().get().size(), 3);
    }

    void alter(String group) throws Exception {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        var day = new AlterConfigOp(new ConfigEntry("retention.ms", "86400000"), AlterConfigOp.OpType.SET);
        admin.incrementalAlterConfigs(Map.of(resource, List.of(day))).all().get();
        var config = admin.describeConfigs(List.of(resource)).all().get().get(resource).get("retention.ms");
        check("altered config", config.value() + " " + config.source(), "86400000 DYNAMIC_TOPIC_CONFIG");
        admin.createPartitions(Map.of(topic, NewPartitions.increaseTo(4))).all().get();
        check("partitions after adding one", admin.describeTopics(List.of(topic)).allTopicNames().get().get(topic).partitions().size(), 4);
        admin.alterConsumerGroupOffsets(group, Map.of(partitions.getFirst(), new OffsetAndMetadata(10))).all().get();
        check("offsets after a reset", committed(group), Map.of(0, 10L, 1, 333L, 2, 333L));
    }

    /** A producer that shuts out the last one. */
    KafkaProducer<String, String> transactional() {
        Map<String, Object> config = Map.of("bootstrap.servers", brokers, "transactional.id", topic);
        var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        return producer;
    }

    /** Begins a transaction with a record for the new partition, and an offset of the group. */
    void write(KafkaProducer<String, String> producer, String value, String group, long offset) throws Exception {
        producer.beginTransaction();
        try (var member = consumer(group, "classic")) {
            producer.sendOffsetsToTransaction(Map.of(partitions.getFirst(), new OffsetAndMetadata(offset)), member.groupMetadata());
        }
        producer.send(new ProducerRecord<>(topic, 3, null, value)).get();
    }

    /** Reads the new partition until there are so many records. */
    List<String> readNewPartition(String isolation, int count) {
        Map<String, Object> config = Map.of("bootstrap.servers", brokers, "isolation.level", isolation, "auto.offset.reset", "earliest");
        List<String> values = new ArrayList<>();
        try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(new TopicPartition(topic, 3)));
            long deadline = System.nanoTime() + TIMEOUT.toNanos();
            while (values.size() < count) {
                check("records of the new partition, too late", System.nanoTime() < deadline ? List.of() : values, List.of());
                consumer.poll(Duration.ofMillis(200)).forEach(record -> values.add(record.value()));
            }
        }
        return values;
    }

    /** What is committed counts, and what is aborted does not. */
    void transact(String group) throws Exception {
        try (var first = transactional()) {
            write(first, "committed", group, 20);
            first.commitTransaction();
            write(first, "aborted", group, 30);
            first.abortTransaction();
            check("offsets after an aborted transaction", committed(group), Map.of(0, 20L, 1, 333L, 2, 333L));
            try (var second = transactional()) {
                write(second, "committed, too", group, 40);
                second.commitTransaction();
            }
            try {
                write(first, "too late", group, 50);
                first.commitTransaction();
                check("transaction of a producer after there is a newer one", "committed", "refused");
            } catch (ProducerFencedException | InvalidProducerEpochException expected) {
                // It cannot go on.
            }
        }
        check("committed records", readNewPartition("read_committed", 2), List.of("committed", "committed, too"));
        check("all records", readNewPartition("read_uncommitted", 3), List.of("committed", "aborted", "committed, too"));
        var transaction = admin.describeTransactions(List.of(topic)).description(topic).get();
        check("state of the last transaction", transaction.state(), TransactionState.COMPLETE_COMMIT);
        check("transactional id in the list", admin.listTransactions().all().get().stream().anyMatch(each -> each.transactionalId().equals(topic)), true);
    }

    void delete(Collection<String> groups) throws Exception {
        var gone = admin.deleteRecords(Map.of(partitions.getFirst(), RecordsToDelete.beforeOffset(100))).lowWatermarks();
        check("first offset after deleting records", gone.get(partitions.getFirst()).get().lowWatermark(), 100L);
        admin.deleteConsumerGroups(groups).all().get();
        check("deleted groups in the list", groups().stream().filter(groups::contains).toList(), List.of());
        admin.deleteTopics(List.of(topic)).all().get();
        check("deleted topic in the list", admin.listTopics().names().get().contains(topic), false);
    }

    public static void main(String[] arguments) throws Exception {
        var client = new Client(arguments[0]);
        try (client.admin) {
            client.create();
            Map<Integer, List<String>> values = client.produce();
            List<String> groups = List.of(client.consume(values, "classic"), client.consume(values, "consumer"));
            client.lookUp();
            client.list(groups);
            client.alter(groups.getFirst());
            client.transact(groups.getFirst());
            client.delete(groups);
        } catch (Exception error) {
            System.err.println("java: " + error);
            error.printStackTrace();
            System.exit(1);
        }
    }
}
