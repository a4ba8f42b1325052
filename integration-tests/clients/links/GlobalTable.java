// A Kafka Streams application that looks up each record of its input in the global table NAME.table, and prints the number there.
// Each line on stdin names a group. An admin client then prints that group's offset in partition 0 of the table. See applications.py.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Map;
import java.util.Properties;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.admin.ListConsumerGroupOffsetsSpec;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.GlobalKTable;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

public class GlobalTable {
    public static void main(String[] arguments) throws IOException, InterruptedException {
        var brokers = arguments[0];
        var name = arguments[2];
        var topic = name + ".table";
        var settings = new Properties();
        settings.put("application.id", name);
        settings.put("bootstrap.servers", brokers);
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        settings.put("state.dir", Files.createTempDirectory(Path.of(System.getenv("TMPDIR")), name).toString());

        var builder = new StreamsBuilder();
        GlobalKTable<String, String> table = builder.globalTable(topic, Materialized.as(Stores.inMemoryKeyValueStore("table")));
        builder.<String, String>stream(arguments[1])
            .join(table, (key, value) -> key, (value, number) -> number)
            .foreach((key, number) -> Numbers.say("table", "done", number));

        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            Numbers.say("table", "ended", Numbers.explained(error));
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.start();
        var lines = new BufferedReader(new InputStreamReader(System.in));
        for (var group = lines.readLine(); group != null; group = lines.readLine()) {
            sayOffset(brokers, group, new TopicPartition(topic, 0));
        }
    }

    /** Nothing in the id of this client shows that it is not a consumer. */
    static void sayOffset(String brokers, String group, TopicPartition partition) throws InterruptedException {
        Map<String, Object> settings = Map.of("bootstrap.servers", brokers, "client.id", "lag-monitor");
        var wanted = new ListConsumerGroupOffsetsSpec().topicPartitions(List.of(partition));
        try (var admin = Admin.create(settings)) {
            var offset = admin.listConsumerGroupOffsets(Map.of(group, wanted)).partitionsToOffsetAndMetadata(group).get().get(partition);
            Numbers.say("monitor", "done", offset == null ? -1L : offset.offset());
        } catch (ExecutionException error) {
            Numbers.say("monitor", "ended", Numbers.explained(error));
        }
    }
}
