// Shows when a producer, a consumer group and a transactional producer of the Java client make progress; see silence.py.
//   Probe BROKERS GROUP TRANSACTIONAL-ID default|documented

import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Probe {
    static final int PARTITIONS = 6;
    static final Duration INTERVAL = Duration.ofMillis(100);
    // The settings of docs/operations/client-failover.md.
    static final Map<String, Object> DOCUMENTED = Map.of(
        "request.timeout.ms", 2000,
        "socket.connection.setup.timeout.ms", 1000,
        "socket.connection.setup.timeout.max.ms", 1000,
        "metadata.max.age.ms", 2000,
        "heartbeat.interval.ms", 1000);

    public static void main(String[] arguments) {
        Map<String, Object> common = new HashMap<>(arguments[3].equals("documented") ? DOCUMENTED : Map.of());
        common.put("bootstrap.servers", arguments[0]);
        new Thread(() -> produce(common)).start();
        new Thread(() -> consume(with(common, "group.id", arguments[1]))).start();
        transact(with(common, "transactional.id", arguments[2]));
    }

    static Map<String, Object> with(Map<String, Object> settings, String key, String value) {
        var all = new HashMap<>(settings);
        all.put(key, value);
        return all;
    }

    static void produce(Map<String, Object> settings) {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        while (true) {
            for (int partition = 0; partition < PARTITIONS; partition++) {
                producer.send(new ProducerRecord<>("orders", partition, null, "x"), (stored, error) -> {
                    if (error == null) {
                        System.out.println("producer " + stored.partition());
                    } else {
                        System.err.println("a record was not delivered: " + error);
                    }
                });
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    static void consume(Map<String, Object> settings) {
        var consumer = new KafkaConsumer<>(with(settings, "enable.auto.commit", "false"), new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of("orders"));
        while (true) {
            var records = consumer.poll(INTERVAL);
            try {
                consumer.commitSync();
                records.partitions().forEach(at -> System.out.println("group " + at.partition()));
            } catch (KafkaException error) {
                System.err.println("offsets were not committed: " + error);
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    static void transact(Map<String, Object> settings) {
        var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        while (true) {
            producer.beginTransaction();
            for (int partition = 0; partition < PARTITIONS; partition++) {
                producer.send(new ProducerRecord<>("copies", partition, null, "x"));
            }
            commit(producer);
            System.out.println("transactions 0");
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    static void commit(KafkaProducer<String, String> producer) {
        while (true) {
            try {
                producer.commitTransaction();
                return;
            } catch (TimeoutException error) {
                System.err.println("repeating the commit: " + error);
            }
        }
    }
}
