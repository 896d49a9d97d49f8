// Counts words exactly once in a streams group, feeds the words and reads the counts: StreamsLoad BOOTSTRAP DIRECTORY.
// It answers each line of input with "ok". Any failure ends it with exit code 1.
//   progress   waits until each word has been sent and counted once more
//   verify     stops the feeding, and waits until each count is the number of words sent
import java.io.*;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.Admin;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;
import org.apache.kafka.streams.state.Stores;

public class StreamsLoad {
    static final String APPLICATION = "count-words", INPUT = "words", OUTPUT = "counts";
    static final List<String> WORDS = List.of("jackdaw", "rook", "crow", "raven", "magpie", "jay", "chough");
    static final Map<String, Long> sent = new ConcurrentHashMap<>(), counted = new ConcurrentHashMap<>();
    static final Duration PATIENCE = Duration.ofSeconds(180);
    static volatile boolean isFeeding = true;
    static String bootstrap;

    static <T> T fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
        return null;
    }

    static Map<String, Object> config(Map<String, Object> own) {
        Map<String, Object> config = new HashMap<>(own);
        config.put("bootstrap.servers", bootstrap);
        return config;
    }

    static KafkaStreams application(String directory) {
        StreamsBuilder builder = new StreamsBuilder();
        builder.stream(INPUT, Consumed.with(Serdes.String(), Serdes.String()))
            .groupBy((key, word) -> word, Grouped.with("by-word", Serdes.String(), Serdes.String()))
            .count(Materialized.as(Stores.inMemoryKeyValueStore("counts")))
            .toStream()
            .to(OUTPUT, Produced.with(Serdes.String(), Serdes.Long()));
        return new KafkaStreams(builder.build(), new StreamsConfig(config(Map.of(
            "application.id", APPLICATION, "group.protocol", "streams", "state.dir", directory,
            "processing.guarantee", "exactly_once_v2", "replication.factor", 3, "num.stream.threads", 2,
            "commit.interval.ms", 500,
            // Without a cache, every count is written.
            "statestore.cache.max.bytes", 0))));
    }

    static void feed() {
        var config = config(Map.of("delivery.timeout.ms", 300_000));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int number = 0; isFeeding; number++, Thread.sleep(50)) {
                String word = WORDS.get(number % WORDS.size());
                sent.merge(word, 1L, Long::sum);
                producer.send(new ProducerRecord<>(INPUT, String.valueOf(number), word), (written, error) -> {
                    if (error != null) fail(error);
                });
            }
        } catch (InterruptedException error) {
            fail(error);
        }
    }

    static void readCounts() {
        var config = config(Map.of("auto.offset.reset", "earliest", "isolation.level", "read_committed"));
        try (var reader = new KafkaConsumer<>(config, new StringDeserializer(), new LongDeserializer())) {
            reader.assign(List.of(new TopicPartition(OUTPUT, 0)));
            while (true) {
                for (var record : reader.poll(Duration.ofSeconds(1))) {
                    long next = counted.getOrDefault(record.key(), 0L) + 1;
                    if (record.value() != next || next > sent.get(record.key())) {
                        throw new AssertionError("expected the count " + next + " of " + sent + ", got " + record);
                    }
                    counted.put(record.key(), next);
                }
            }
        }
    }

    static void await(Callable<Boolean> condition) throws Exception {
        for (long deadline = System.nanoTime() + PATIENCE.toNanos(); !condition.call(); Thread.sleep(50)) {
            if (System.nanoTime() > deadline) throw new AssertionError("sent " + sent + ", counted " + counted);
        }
    }

    static void verify(KafkaStreams streams) throws Exception {
        await(() -> counted.equals(sent));
        try (Admin admin = Admin.create(config(Map.of()))) {
            var group = admin.describeStreamsGroups(List.of(APPLICATION)).all().get().get(APPLICATION);
            if (group.members().isEmpty()) throw new AssertionError("the streams group has no members: " + group);
        }
        if (!streams.close(PATIENCE)) throw new AssertionError("the application did not close");
    }

    public static void main(String[] args) throws Exception {
        PrintStream answers = System.out;
        System.setOut(System.err);
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> fail(error));
        bootstrap = args[0];
        KafkaStreams streams = application(args[1]);
        streams.setUncaughtExceptionHandler(StreamsLoad::fail);
        streams.start();
        Thread feeder = new Thread(StreamsLoad::feed);
        feeder.start();
        new Thread(StreamsLoad::readCounts).start();
        BufferedReader commands = new BufferedReader(new InputStreamReader(System.in));
        for (String command; (command = commands.readLine()) != null; answers.println("ok")) {
            if (command.equals("progress")) {
                Map<String, Long> before = Map.copyOf(sent);
                await(() -> WORDS.stream().allMatch(word -> counted.getOrDefault(word, 0L) > before.getOrDefault(word, 0L)));
            } else {
                isFeeding = false;
                feeder.join();
                verify(streams);
            }
        }
        Runtime.getRuntime().halt(0);
    }
}
