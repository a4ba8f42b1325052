// Writes the numbers from 0 up to COUNT to the topic `numbers` with Flink's exactly-once sink: NumbersJob BROKERS COUNT
// The sink keeps its default settings, which ask for transactions of an hour. The job fails once halfway, and Flink restores it.

import java.util.concurrent.atomic.AtomicBoolean;
import org.apache.flink.api.common.eventtime.WatermarkStrategy;
import org.apache.flink.api.common.serialization.SimpleStringSchema;
import org.apache.flink.api.common.typeinfo.Types;
import org.apache.flink.api.connector.source.util.ratelimit.RateLimiterStrategy;
import org.apache.flink.configuration.Configuration;
import org.apache.flink.connector.base.DeliveryGuarantee;
import org.apache.flink.connector.datagen.source.DataGeneratorSource;
import org.apache.flink.connector.kafka.sink.KafkaRecordSerializationSchema;
import org.apache.flink.connector.kafka.sink.KafkaSink;
import org.apache.flink.streaming.api.environment.StreamExecutionEnvironment;

public final class NumbersJob {
    private static final int PARALLELISM = 2;
    private static final long SECONDS = 8;
    private static final AtomicBoolean HAS_FAILED = new AtomicBoolean();

    private NumbersJob() {}

    public static void main(String[] arguments) throws Exception {
        String brokers = arguments[0];
        long count = Long.parseLong(arguments[1]);

        Configuration settings = new Configuration();
        settings.setString("execution.checkpointing.interval", "500 ms");
        settings.setString("restart-strategy.type", "fixed-delay");
        settings.setString("restart-strategy.fixed-delay.attempts", "1");
        for (String key : new String[] {"jobmanager.bind-host", "taskmanager.bind-host", "taskmanager.host", "rest.bind-address"}) {
            settings.setString(key, "127.0.0.1");
        }
        StreamExecutionEnvironment flink = StreamExecutionEnvironment.createLocalEnvironment(PARALLELISM, settings);

        // Each of the two tasks has half of the numbers, so this one comes after half of the time.
        long fatal = count / 4;
        DataGeneratorSource<String> source = new DataGeneratorSource<>(
            number -> text(number, fatal), count, RateLimiterStrategy.perSecond(count / SECONDS), Types.STRING);
        KafkaSink<String> sink = KafkaSink.<String>builder()
            .setBootstrapServers(brokers)
            .setRecordSerializer(KafkaRecordSerializationSchema.<String>builder()
                .setTopic("numbers")
                .setValueSerializationSchema(new SimpleStringSchema())
                .build())
            .setDeliveryGuarantee(DeliveryGuarantee.EXACTLY_ONCE)
            .setTransactionalIdPrefix("numbers")
            .build();
        flink.fromSource(source, WatermarkStrategy.noWatermarks(), "numbers").sinkTo(sink);
        flink.execute();
        System.out.println(HAS_FAILED.get() ? "finished after a restore" : "finished");
    }

    private static String text(long number, long fatal) {
        if (number == fatal && !HAS_FAILED.getAndSet(true)) {
            throw new IllegalStateException("the planned failure");
        }
        return Long.toString(number);
    }
}
