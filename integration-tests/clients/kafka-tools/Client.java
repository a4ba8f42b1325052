// What people do with Kafka's command line tools: Client.java HOST:PORT
//
// All tools run in this process, with the arguments that the scripts in Kafka's folder `bin` pass on: to start Java for each of them
// takes several times as long.

import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStream;
import java.io.PrintStream;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.List;
import java.util.Objects;
import java.util.UUID;
import java.util.regex.Pattern;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.apache.kafka.common.utils.internals.Exit;

public class Client {
    static final int PER_CODEC = 200;
    static final String GROUPS = "consumer.group.ConsumerGroupCommand";

    final String brokers;
    final String topic = "kafka-tools-" + UUID.randomUUID().toString().substring(0, 8);
    final String group = topic + "-readers";

    Client(String brokers) {
        this.brokers = brokers;
    }

    /** Thrown where a tool would end the process. */
    @SuppressWarnings("serial")
    static class Ended extends Error {}

    static void check(String what, Object got, Object wanted) {
        if (!Objects.equals(got, wanted)) {
            throw new IllegalStateException(what + ": got " + got + ", not " + wanted);
        }
    }

    /** Runs a tool with a text as its input. Returns the lines that it prints. */
    List<String> feed(String input, String tool, String... options) throws Exception {
        List<Runnable> atExit = new ArrayList<>();
        List<Integer> codes = new ArrayList<>();
        Exit.setShutdownHookAdder((name, hook) -> atExit.add(hook));
        Exit.setExitProcedure((code, message) -> {
            codes.add(code);
            throw new Ended();
        });
        InputStream formerIn = System.in;
        PrintStream formerOut = System.out;
        PrintStream formerErr = System.err;
        var printed = new ByteArrayOutputStream();
        var complaints = new ByteArrayOutputStream();
        System.setIn(new ByteArrayInputStream(input.getBytes()));
        System.setOut(new PrintStream(printed, true));
        System.setErr(new PrintStream(complaints, true));
        try {
            String[] arguments = Stream.concat(Stream.of("--bootstrap-server", brokers), Arrays.stream(options)).toArray(String[]::new);
            Class.forName("org.apache.kafka.tools." + tool).getMethod("main", String[].class).invoke(null, (Object) arguments);
        } catch (java.lang.reflect.InvocationTargetException thrown) {
            if (!(thrown.getCause() instanceof Ended)) {
                throw thrown;
            }
        } finally {
            // The console producer sends its last records here.
            atExit.forEach(Runnable::run);
            System.setIn(formerIn);
            System.setOut(formerOut);
            System.setErr(formerErr);
        }
        int code = codes.isEmpty() ? 0 : codes.getFirst();
        check("exit code of " + tool + " " + String.join(" ", options) + ", which prints " + printed + complaints, code, 0);
        return printed.toString().lines().toList();
    }

    List<String> run(String tool, String... options) throws Exception {
        return feed("", tool, options);
    }

    static long count(List<String> lines, String pattern) {
        var wanted = Pattern.compile(pattern);
        return lines.stream().filter(line -> wanted.matcher(line).find()).count();
    }

    /** The sum of a column, counted from 0, in the lines about the topic. */
    long sum(List<String> lines, String separator, int column) {
        return lines.stream().filter(line -> line.contains(topic + separator.charAt(0))).mapToLong(line -> Long.parseLong(line.split(separator)[column])).sum();
    }

    long offsets(String time) throws Exception {
        return sum(run("GetOffsetShell", "--topic", topic, "--time", time), ":", 2);
    }

    void create() throws Exception {
        run("TopicCommand", "--create", "--topic", topic, "--partitions", "3", "--replication-factor", "3", "--config", "retention.ms=604800000");
        List<String> described = run("TopicCommand", "--describe", "--topic", topic);
        check("partitions with three replicas in sync", count(described, "Partition: [0-2]\t.*Isr: \\d,\\d,\\d\t"), 3L);
        check("configs of the topic", count(described, "Configs: retention.ms=604800000$"), 1L);
        check("topic in the list", run("TopicCommand", "--list").contains(topic), true);
    }

    /** Returns the time at which 600 records were there. */
    long produce(List<String> records) throws Exception {
        long between = 0;
        for (String codec : List.of("none", "gzip", "snappy", "lz4", "zstd")) {
            if (codec.equals("lz4")) {
                between = System.currentTimeMillis();
            }
            List<String> lines = IntStream.range(0, PER_CODEC).mapToObj(number -> number + ":" + codec + " value " + number).toList();
            records.addAll(lines);
            feed(String.join("\n", lines) + "\n", "ConsoleProducer", "--topic", topic, "--compression-codec", codec,
                "--reader-property", "parse.key=true", "--reader-property", "key.separator=:");
        }
        return between;
    }

    void consume(List<String> records) throws Exception {
        List<String> read = run("consumer.ConsoleConsumer", "--topic", topic, "--group", group, "--from-beginning",
            "--max-messages", Integer.toString(records.size()), "--timeout-ms", "60000",
            "--formatter-property", "print.key=true", "--formatter-property", "key.separator=:");
        check("what the group read", read.stream().sorted().toList(), records.stream().sorted().toList());
        List<String> described = run(GROUPS, "--describe", "--group", group, "--offsets");
        check("committed offsets", sum(described, " +", 3), (long) records.size());
        check("lag of the group", sum(described, " +", 5), 0L);
        check("group in the list", run(GROUPS, "--list").contains(group), true);
        check("state of the group", count(run(GROUPS, "--describe", "--group", group, "--state"), "Empty +0"), 1L);
    }

    void lookUp(long between) throws Exception {
        check("last offsets", offsets("latest"), 5L * PER_CODEC);
        check("offsets by time", offsets(Long.toString(between)), 3L * PER_CODEC);
        check("voters of the quorum that lead", count(run("MetadataQuorumCommand", "describe", "--replication"), "Leader"), 1L);
        check("lines with log directories", count(run("LogDirsCommand", "--describe", "--topic-list", topic), "\"broker\":"), 1L);
    }

    void alter() throws Exception {
        String[] entity = {"--entity-type", "topics", "--entity-name", topic};
        run("ConfigCommand", Stream.concat(Stream.of("--alter", "--add-config", "retention.ms=86400000"), Arrays.stream(entity)).toArray(String[]::new));
        List<String> configs = run("ConfigCommand", Stream.concat(Stream.of("--describe"), Arrays.stream(entity)).toArray(String[]::new));
        check("altered config", count(configs, "^ *retention.ms=86400000 "), 1L);
        run("TopicCommand", "--alter", "--topic", topic, "--partitions", "4");
        check("partitions after adding one", run("GetOffsetShell", "--topic", topic).size(), 4);
        run(GROUPS, "--reset-offsets", "--group", group, "--topic", topic, "--to-earliest", "--execute");
        check("lag after a reset", sum(run(GROUPS, "--describe", "--group", group, "--offsets"), " +", 5), 5L * PER_CODEC);
    }

    void delete() throws Exception {
        Path file = Files.createTempFile("records", ".json");
        try {
            Files.writeString(file, "{\"version\": 1, \"partitions\": [{\"topic\": \"" + topic + "\", \"partition\": 0, \"offset\": 10}]}");
            run("DeleteRecordsCommand", "--offset-json-file", file.toString());
        } finally {
            Files.delete(file);
        }
        check("first offsets after deleting records", offsets("earliest"), 10L);
        run(GROUPS, "--delete", "--group", group);
        check("deleted group in the list", run(GROUPS, "--list").contains(group), false);
        run("TopicCommand", "--delete", "--topic", topic);
        check("deleted topic in the list", run("TopicCommand", "--list").contains(topic), false);
    }

    public static void main(String[] arguments) {
        int code = 1;
        try {
            var client = new Client(arguments[0]);
            List<String> records = new ArrayList<>();
            client.create();
            long between = client.produce(records);
            client.consume(records);
            client.lookUp(between);
            client.alter();
            client.delete();
            code = 0;
        } catch (Exception error) {
            System.err.println("kafka-tools: " + error);
            error.printStackTrace();
        }
        // Some tools leave threads behind.
        Runtime.getRuntime().halt(code);
    }
}
