// The applications on Kafka's Java client; see applications.py.

import java.io.IOException;
import java.io.OutputStream;
import java.time.Duration;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.errors.ApplicationRecoverableException;
import org.apache.kafka.common.errors.TimeoutException;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;

public class Numbers {
    static final Duration INTERVAL = Duration.ofMillis(50);

    final String brokers;
    final String input;
    final String name;
    final long first;
    volatile boolean isOver;

    Numbers(String[] arguments) {
        brokers = arguments[0];
        input = arguments[1];
        name = arguments[2];
        first = Long.parseLong(arguments[3]);
    }

    public static void main(String[] arguments) throws IOException {
        var numbers = new Numbers(arguments);
        List.of(arguments).subList(4, arguments.length).forEach(role -> new Thread(() -> numbers.play(role)).start());
        System.in.transferTo(OutputStream.nullOutputStream());
        numbers.isOver = true;
    }

    static void say(String role, String kind, Object text) {
        System.out.println(role + " " + kind + " " + text);
    }

    static String explained(Throwable error) {
        return error.getCause() == null ? error.toString() : error + ": " + error.getCause();
    }

    /** Calls again after temporary errors. */
    static void persistently(Runnable call) {
        while (true) {
            try {
                call.run();
                return;
            } catch (TimeoutException error) {
                say("pipeline", "error", error);
            }
        }
    }

    void play(String role) {
        try {
            switch (role) {
                case "producer" -> produce();
                case "group", "new-group" -> consume(role);
                default -> pipe();
            }
            say(role, "ended", "as asked");
        } catch (RuntimeException error) {
            say(role, "ended", explained(error));
        }
    }

    KafkaProducer<String, String> producer(Map<String, Object> more) {
        var settings = new HashMap<>(more);
        settings.put("bootstrap.servers", brokers);
        return new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
    }

    KafkaConsumer<String, String> member(String role) {
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", brokers, "group.id", name + "." + role, "enable.auto.commit", false, "auto.offset.reset", "earliest",
            "group.protocol", role.equals("new-group") ? "consumer" : "classic");
        var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer());
        consumer.subscribe(List.of(input));
        return consumer;
    }

    void produce() {
        try (var producer = producer(Map.of())) {
            for (long number = first; !isOver; number++) {
                var value = Long.toString(number);
                producer.send(new ProducerRecord<>(input, Long.toString(number % 16), value), (stored, error) -> {
                    say("producer", error == null ? "done" : "error", error == null ? value : error);
                });
                if (number % 4 == 3) {
                    LockSupport.parkNanos(INTERVAL.toNanos());
                }
            }
        }
    }

    void consume(String role) {
        var consumer = member(role);
        while (true) {
            var records = consumer.poll(INTERVAL);
            records.forEach(record -> say(role, "done", record.value()));
            try {
                if (!records.isEmpty()) {
                    consumer.commitSync();
                }
            } catch (KafkaException error) {
                say(role, "error", error);
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    void pipe() {
        var producer = producer(Map.of("transactional.id", name));
        persistently(producer::initTransactions);
        var consumer = member("pipeline");
        while (true) {
            var records = consumer.poll(INTERVAL);
            try {
                if (!records.isEmpty()) {
                    copy(producer, consumer, records);
                    say("pipeline", "done", records.count());
                }
            } catch (ApplicationRecoverableException error) {
                throw error;
            } catch (KafkaException error) {
                say("pipeline", "error", explained(error));
                // If the client cannot go on, this fails as well.
                persistently(producer::abortTransaction);
                consumer.committed(consumer.assignment()).forEach((partition, offset) -> {
                    consumer.seek(partition, offset == null ? 0 : offset.offset());
                });
            }
            LockSupport.parkNanos(INTERVAL.toNanos());
        }
    }

    void copy(KafkaProducer<String, String> producer, KafkaConsumer<String, String> consumer, ConsumerRecords<String, String> records) {
        producer.beginTransaction();
        for (var record : records) {
            producer.send(new ProducerRecord<>(name + ".left", record.key(), record.value()));
            producer.send(new ProducerRecord<>(name + ".right", record.key(), record.value()));
        }
        persistently(() -> producer.sendOffsetsToTransaction(records.nextOffsets(), consumer.groupMetadata()));
        persistently(producer::commitTransaction);
    }
}
