import java.io.BufferedReader;
import java.io.FileReader;
import java.io.InputStreamReader;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.*;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.common.serialization.*;

/**
 * Keeps the brokers 1, 2 and 3 busy with every compression, transactions, a compacted topic and new topics.
 *
 * The arguments are the bootstrap servers and, optionally, a factor for all pauses and the protocols of groups
 * that read along. Each line of input is a command, which is answered with "ok":
 *
 *   progress   waits until each writer has had new work acknowledged
 *   isr N      waits until each partition of the load has N in-sync replicas
 *   verify     stops the writers and checks that all that was acknowledged is there, once and in order
 *
 * The system property client.config may name a file with the settings for TLS and SASL, and older.kafka says that
 * an earlier release of Apache Kafka takes part.
 * Any failure ends the program with exit code 1.
 */
public class Load {
    static final int PATIENCE_MS = 180_000;
    static final int PAUSE_MAX_MS = 700;
    static final int PARTITIONS = 3;
    static final int KEYS = 4;
    static final String GROUP = "load";
    static final Properties login = new Properties();
    static String bootstrap;
    static int slowdown = 1;
    static Admin admin;
    static volatile boolean stopping;

    /** A thread that repeats a round of work. Only acknowledged rounds are counted. */
    abstract static class Writer extends Thread {
        volatile int rounds;
        final int pauseMs;

        Writer(String name, int pauseMs) {
            super(name);
            this.pauseMs = pauseMs;
        }

        abstract boolean writeRound() throws Exception;

        abstract void verify() throws Exception;

        @Override public void run() {
            try {
                while (!stopping) {
                    if (writeRound()) rounds++;
                    sleep(Math.min(pauseMs * slowdown, PAUSE_MAX_MS));
                }
            } catch (Exception error) {
                throw new IllegalStateException(getName(), error);
            }
        }
    }

    /** Writes the numbers from 0 upwards to each partition of its topic. */
    static class NumberWriter extends Writer {
        final String topic;
        final int perRound;
        final KafkaProducer<String, String> producer;

        NumberWriter(String name, int perRound, int pauseMs, Map<String, String> topicConfig,
                     Map<String, Object> producerConfig) throws Exception {
            super(name, pauseMs);
            this.topic = "load-" + name;
            this.perRound = perRound;
            var replicas = Map.of(0, List.of(1, 2, 3), 1, List.of(2, 3, 1), 2, List.of(3, 1, 2));
            var configs = new HashMap<>(topicConfig);
            configs.put("min.insync.replicas", "2");
            await("the creation of " + topic, () -> create(new NewTopic(topic, replicas).configs(configs)));
            var config = clientConfig(producerConfig);
            config.putAll(Map.of("delivery.timeout.ms", PATIENCE_MS, "max.block.ms", PATIENCE_MS));
            producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer());
        }

        @Override boolean writeRound() throws Exception {
            var sent = new ArrayList<Future<RecordMetadata>>();
            for (int number = rounds * perRound; number < (rounds + 1) * perRound; number++) {
                for (int partition = 0; partition < PARTITIONS; partition++) {
                    var record = new ProducerRecord<>(topic, partition, "key-" + number % KEYS, "" + number);
                    sent.add(producer.send(record));
                }
            }
            for (var each : sent) each.get();
            return true;
        }

        /** Compaction may remove the numbers below this one. */
        int firstKept() {
            return 0;
        }

        @Override void verify() throws Exception {
            var config = clientConfig(Map.of("isolation.level", "read_committed", "fetch.max.wait.ms", 20));
            try (var consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
                for (int index = 0; index < PARTITIONS; index++) verify(consumer, new TopicPartition(topic, index));
            }
        }

        void verify(KafkaConsumer<String, String> consumer, TopicPartition partition) throws Exception {
            consumer.assign(List.of(partition));
            consumer.seek(partition, 0);
            int count = rounds * perRound;
            int[] next = {0};
            await(count + " records of " + partition, () -> {
                for (var record : consumer.poll(Duration.ofMillis(100))) {
                    int number = Integer.parseInt(record.value());
                    if (number < next[0] || number > Math.max(next[0], firstKept()) || number >= count) {
                        throw new AssertionError("expected " + next[0] + " of " + count + ", read " + record);
                    }
                    next[0] = number + 1;
                }
                return next[0] == count
                    && consumer.position(partition) >= consumer.endOffsets(List.of(partition)).get(partition);
            });
        }
    }

    /** Writes one record in each batch, so that the cleaner keeps or drops batches whole. */
    static class CompactedWriter extends NumberWriter {
        CompactedWriter() throws Exception {
            super("compacted", 1, 100,
                Map.of("cleanup.policy", "compact", "segment.ms", "2000", "min.cleanable.dirty.ratio", "0"),
                Map.of());
        }

        @Override int firstKept() {
            return rounds - KEYS;
        }
    }

    /** Aborts every third transaction. Each one also commits the count of rounds as a group's offset. */
    static class TransactionWriter extends NumberWriter {
        final TopicPartition counter = new TopicPartition(topic, 0);
        int attempts;

        TransactionWriter() throws Exception {
            super("transactions", 2, 100, Map.of(),
                Map.of("transactional.id", "load", "transaction.timeout.ms", PATIENCE_MS));
            producer.initTransactions();
        }

        @SuppressWarnings("removal")
        @Override boolean writeRound() throws Exception {
            producer.beginTransaction();
            super.writeRound();
            var offsets = Map.of(counter, new OffsetAndMetadata(rounds + 1));
            producer.sendOffsetsToTransaction(offsets, new ConsumerGroupMetadata(GROUP));
            if (++attempts % 3 == 0) {
                producer.abortTransaction();
                return false;
            }
            producer.commitTransaction();
            return true;
        }

        @Override void verify() throws Exception {
            super.verify();
            await("the committed offset " + rounds, () -> {
                var found = admin.listConsumerGroupOffsets(GROUP).partitionsToOffsetAndMetadata().get().get(counter);
                return found != null && found.offset() == rounds;
            });
        }
    }

    /** Reads in a group and commits after each poll, so it must get each number exactly once. */
    static class OffsetWriter extends Writer {
        final KafkaConsumer<String, String> consumer;
        final Map<TopicPartition, Integer> counts = new HashMap<>();

        OffsetWriter(String protocol) {
            super("group-" + protocol, 100);
            var config = clientConfig(Map.of("group.id", getName(), "group.protocol", protocol,
                "auto.offset.reset", "earliest", "enable.auto.commit", false, "default.api.timeout.ms", PATIENCE_MS));
            consumer = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer());
            consumer.subscribe(List.of("load-none"));
        }

        @Override boolean writeRound() throws Exception {
            var records = consumer.poll(Duration.ofMillis(500));
            if (records.isEmpty()) return false;
            for (var record : records) {
                int next = counts.merge(new TopicPartition(record.topic(), record.partition()), 1, Integer::sum) - 1;
                if (!record.value().equals("" + next)) throw new AssertionError("expected " + next + ": " + record);
            }
            await("a commit", this::commit);
            return true;
        }

        boolean commit() {
            try {
                consumer.commitSync();
                return true;
            } catch (CommitFailedException error) {
                // Before KIP-1251, Apache Kafka refuses a commit that has raced with a new epoch, and asks for a retry.
                if (Boolean.getBoolean("older.kafka") && error.getMessage().contains("stale member epoch")) return false;
                throw error;
            }
        }

        @Override void verify() {
            var committed = consumer.committed(counts.keySet());
            counts.forEach((partition, count) -> {
                if (committed.get(partition).offset() != count) throw new AssertionError(committed + ", " + counts);
            });
        }
    }

    /** Gives the controllers work whose loss would show. */
    static class TopicWriter extends Writer {
        TopicWriter() {
            super("topics", 500);
        }

        @Override boolean writeRound() throws Exception {
            return create(new NewTopic("created-" + rounds, 1, (short) 1));
        }

        @Override void verify() throws Exception {
            var created = new ArrayList<String>();
            for (int round = 0; round < rounds; round++) created.add("created-" + round);
            await(rounds + " created topics", () -> admin.listTopics().names().get().containsAll(created));
        }
    }

    static Map<String, Object> clientConfig(Map<String, Object> more) {
        var config = new HashMap<>(more);
        login.forEach((key, value) -> config.put((String) key, value));
        config.putAll(Map.of("bootstrap.servers", bootstrap, "request.timeout.ms", 4000,
            "socket.connection.setup.timeout.ms", 2000, "metadata.max.age.ms", 3000));
        return config;
    }

    /** False if the cluster cannot create the topic just now. An earlier attempt may have created it. */
    static boolean create(NewTopic topic) throws Exception {
        try {
            admin.createTopics(List.of(topic)).all().get();
            return true;
        } catch (ExecutionException error) {
            Throwable cause = error.getCause();
            if (cause instanceof TopicExistsException) return true;
            if (cause instanceof RetriableException || cause instanceof InvalidReplicationFactorException) return false;
            throw error;
        }
    }

    static void await(String what, Callable<Boolean> condition) throws Exception {
        long deadline = System.nanoTime() + TimeUnit.MILLISECONDS.toNanos(PATIENCE_MS);
        while (System.nanoTime() < deadline) {
            try {
                if (condition.call()) return;
            } catch (ExecutionException error) {
                if (!(error.getCause() instanceof RetriableException)) throw error;
            }
            Thread.sleep(50);
        }
        throw new AssertionError("timed out waiting for " + what);
    }

    static List<Writer> createWriters() throws Exception {
        var writers = new ArrayList<Writer>();
        // This one hardly pauses, so that a fault finds records in flight.
        writers.add(new NumberWriter("none", 2, 10, Map.of(), Map.of()));
        for (String codec : List.of("gzip", "snappy", "lz4", "zstd")) {
            writers.add(new NumberWriter(codec, 5, 300, Map.of(), Map.of("compression.type", codec)));
        }
        // The leader rewrites these batches, and followers must not.
        var rewritten = Map.of("compression.type", "lz4", "message.timestamp.type", "LogAppendTime");
        writers.add(new NumberWriter("rewritten", 5, 300, rewritten, Map.of("compression.type", "gzip")));
        writers.addAll(List.of(new CompactedWriter(), new TransactionWriter(), new TopicWriter()));
        return writers;
    }

    static void awaitProgress(List<Writer> writers) throws Exception {
        var before = new HashMap<Writer, Integer>();
        writers.forEach(writer -> before.put(writer, writer.rounds));
        // The first round that ends may have begun before this command.
        for (Writer writer : writers) {
            await("progress of " + writer.getName(), () -> writer.rounds >= before.get(writer) + 2);
        }
    }

    static void awaitIsr(int size) throws Exception {
        await(size + " in-sync replicas", () -> {
            var names = new HashSet<>(admin.listTopics(new ListTopicsOptions().listInternal(true)).names().get());
            names.removeIf(name -> name.startsWith("created-"));
            return admin.describeTopics(names).allTopicNames().get().values().stream()
                .flatMap(topic -> topic.partitions().stream())
                .allMatch(partition -> partition.isr().size() == size);
        });
    }

    public static void main(String[] args) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        });
        bootstrap = args[0];
        String loginFile = System.getProperty("client.config");
        if (loginFile != null) login.load(new FileReader(loginFile));
        admin = Admin.create(clientConfig(Map.of("default.api.timeout.ms", 4000)));
        List<Writer> writers = createWriters();
        if (args.length > 1) slowdown = Integer.parseInt(args[1]);
        for (int index = 2; index < args.length; index++) writers.add(new OffsetWriter(args[index]));
        writers.forEach(Thread::start);
        var commands = new BufferedReader(new InputStreamReader(System.in));
        for (String line = commands.readLine(); line != null; line = commands.readLine()) {
            String[] words = line.split(" ");
            switch (words[0]) {
                case "progress" -> awaitProgress(writers);
                case "isr" -> awaitIsr(Integer.parseInt(words[1]));
                case "verify" -> {
                    stopping = true;
                    for (Writer writer : writers) {
                        writer.join();
                        writer.verify();
                    }
                }
                default -> throw new IllegalArgumentException("unknown command: " + line);
            }
            System.out.println("ok");
        }
        Runtime.getRuntime().halt(0);
    }
}
