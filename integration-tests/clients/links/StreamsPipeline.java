// The pipeline on Kafka Streams; see applications.py. It also counts the numbers of each key, in a store and in the topic NAME.counts.
// Each line on stdin adds a thread, which restores the stores of the tasks that it takes over.

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.Properties;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.errors.StreamsUncaughtExceptionHandler.StreamThreadExceptionResponse;
import org.apache.kafka.streams.kstream.Materialized;
import org.apache.kafka.streams.state.Stores;

public class StreamsPipeline {
    public static void main(String[] arguments) throws IOException {
        var name = arguments[2];
        var settings = new Properties();
        settings.put("application.id", name);
        settings.put("bootstrap.servers", arguments[0]);
        settings.put("processing.guarantee", "exactly_once_v2");
        settings.put("default.key.serde", Serdes.StringSerde.class);
        settings.put("default.value.serde", Serdes.StringSerde.class);
        // After a failover, local state can be ahead of its changelog.
        settings.put("state.dir", Files.createTempDirectory(Path.of(System.getenv("TMPDIR")), name).toString());

        var builder = new StreamsBuilder();
        var numbers = builder.<String, String>stream(arguments[1]).peek((key, number) -> Numbers.say("pipeline", "done", number));
        numbers.to(name + ".left");
        numbers.to(name + ".right");
        numbers.groupByKey()
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .mapValues(count -> count.toString())
            .to(name + ".counts");

        var streams = new KafkaStreams(builder.build(), settings);
        streams.setUncaughtExceptionHandler(error -> {
            Numbers.say("pipeline", "ended", Numbers.explained(error));
            return StreamThreadExceptionResponse.SHUTDOWN_CLIENT;
        });
        streams.setStateListener((state, before) -> {
            if (state == KafkaStreams.State.RUNNING) {
                var busy = streams.metadataForLocalThreads().stream().filter(thread -> !thread.activeTasks().isEmpty());
                Numbers.say("threads", "done", Long.toString(busy.count()));
            }
        });
        streams.start();
        var lines = new BufferedReader(new InputStreamReader(System.in));
        while (lines.readLine() != null) {
            streams.addStreamThread();
        }
    }
}
