import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Arrays;
import java.util.Properties;
import org.apache.kafka.clients.producer.Callback;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/**
 * Writes records as fast as Kafka's Java producer can. It cuts them from the file that its argument names.
 *
 * <p>Each line of its input is a job, with tabs between TOPIC, RECORD_BYTES, RECORDS and any number of KEY=VALUE. For each it prints
 * "begin", "end" and figures as JSON. One process serves all jobs, because a new one would spend most of a short job on compiling.
 */
public final class Bulk {
    private static final Callback EXIT_ON_ERROR = (written, error) -> {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    };

    private Bulk() {}

    public static void main(String[] arguments) throws IOException {
        byte[] text = Files.readAllBytes(Path.of(arguments[0]));
        BufferedReader jobs = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line = jobs.readLine(); line != null; line = jobs.readLine()) {
            String[] words = line.split("\t");
            Properties settings = new Properties();
            for (String setting : Arrays.copyOfRange(words, 3, words.length)) {
                String[] pair = setting.split("=", 2);
                settings.put(pair[0], pair[1]);
            }
            write(settings, words[0], cut(text, Integer.parseInt(words[1])), Integer.parseInt(words[2]));
        }
    }

    private static byte[][] cut(byte[] text, int size) {
        byte[][] values = new byte[text.length / size][];
        Arrays.setAll(values, number -> Arrays.copyOfRange(text, number * size, (number + 1) * size));
        return values;
    }

    private static void write(Properties settings, String topic, byte[][] values, int records) {
        int partitions;
        try (var producer = new KafkaProducer<>(settings, new ByteArraySerializer(), new ByteArraySerializer())) {
            partitions = producer.partitionsFor(topic).size();
            for (int partition = 0; partition < partitions; partition++) {
                producer.send(new ProducerRecord<>(topic, partition, null, values[0]), EXIT_ON_ERROR); // Connects.
            }
            producer.flush();
            System.out.println("begin");
            for (int number = 0; number < records; number++) {
                producer.send(new ProducerRecord<>(topic, values[number % values.length]), EXIT_ON_ERROR);
            }
            producer.flush();
            System.out.println("end");
        }
        System.out.println("{\"written\": " + (records + partitions) + "}");
    }
}
