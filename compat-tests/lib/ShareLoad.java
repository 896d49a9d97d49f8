// Producers and the members of a share group, which print what they see: ShareLoad BOOTSTRAP QUEUE PARTITIONS.
// share_history.py describes the lines and judges them. The producers stop when the input ends.
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.atomic.AtomicLong;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.*;
import org.apache.kafka.common.errors.RetriableException;
import org.apache.kafka.common.serialization.*;

public class ShareLoad {
    static final int PRODUCERS = 2, MEMBERS = 3, BURST = 10, PAUSE_MS = 100;
    static final Duration POLL = Duration.ofMillis(100);
    // The clock is the number of the last line, so that the order of the lines is the order of time.
    static final AtomicLong clock = new AtomicLong();
    static final PrintStream history = System.out;
    static volatile boolean isProducing = true;
    static String bootstrap, queue;
    static int partitions;

    interface Work { void run() throws Exception; }

    static synchronized void log(Object... words) {
        StringJoiner line = new StringJoiner(" ");
        for (Object word : words) line.add(word.toString());
        clock.incrementAndGet();
        history.println(line);
    }

    static Thread start(Work work) {
        Thread thread = new Thread(() -> {
            try {
                work.run();
            } catch (Throwable error) {
                fail(error);
            }
        });
        thread.start();
        return thread;
    }

    static void fail(Throwable error) {
        error.printStackTrace();
        Runtime.getRuntime().halt(1);
    }

    static Map<String, Object> config(Map<String, Object> own) {
        Map<String, Object> config = new HashMap<>(own);
        config.put("bootstrap.servers", bootstrap);
        config.put("reconnect.backoff.max.ms", 200);
        config.put("retry.backoff.max.ms", 200);
        return config;
    }

    /** A record's value is its fate, so all members treat it alike. */
    static String fate(Random random) {
        int percent = random.nextInt(100);
        return percent < 1 ? "poison" : percent < 5 ? "reject" : percent < 15 ? "release" : "accept";
    }

    static AcknowledgeType verdict(ConsumerRecord<String, String> record) {
        return switch (record.value()) {
            case "poison" -> AcknowledgeType.RELEASE;
            case "reject" -> AcknowledgeType.REJECT;
            case "release" -> record.deliveryCount().orElseThrow() == 1 ? AcknowledgeType.RELEASE : AcknowledgeType.ACCEPT;
            default -> AcknowledgeType.ACCEPT;
        };
    }

    static void produce(int seed) throws InterruptedException {
        Random random = new Random(seed);
        var config = config(Map.of("delivery.timeout.ms", 300_000));
        try (var producer = new KafkaProducer<>(config, new StringSerializer(), new StringSerializer())) {
            for (int burst = 0; isProducing; burst++, Thread.sleep(PAUSE_MS)) {
                for (int index = 0; index < BURST; index++) {
                    producer.send(new ProducerRecord<>(queue, burst % partitions, null, fate(random)), (written, error) -> {
                        if (error != null) fail(error);
                        log("produced", written.partition(), written.offset());
                    });
                }
            }
        }
    }

    /** A visitor returns after its first confirmed acknowledgement. The others never do. */
    static void consume(boolean isVisitor) {
        long joined = clock.get(), previousPoll = joined;
        // A poll that may return more than all windows hold leaves nothing in the client's buffer.
        var config = config(Map.of("group.id", queue, "share.acknowledgement.mode", "explicit",
            "max.poll.records", 100_000, "fetch.max.wait.ms", 100));
        var member = new KafkaShareConsumer<>(config, new StringDeserializer(), new StringDeserializer());
        member.subscribe(List.of(queue));
        while (true) {
            long thisPoll = clock.get();
            ConsumerRecords<String, String> records;
            try {
                records = member.poll(POLL);
            } catch (RetriableException passing) {
                continue;
            }
            for (var record : records) {
                log("delivered", record.partition(), record.offset(), verdict(record).name(), previousPoll);
                member.acknowledge(record, verdict(record));
            }
            previousPoll = thisPoll;
            if (!records.isEmpty() && commit(member, records) && isVisitor) break;
        }
        log("visited", joined);
        member.close(Duration.ofSeconds(3));
    }

    /** Returns whether the broker has confirmed anything. */
    static boolean commit(ShareConsumer<String, String> member, ConsumerRecords<String, String> records) {
        boolean isConfirmed = false;
        for (var outcome : member.commitSync().entrySet()) {
            if (outcome.getValue().isPresent()) continue;
            for (var record : records.records(outcome.getKey().topicPartition())) {
                log("confirmed", record.partition(), record.offset(), verdict(record).name());
                isConfirmed = true;
            }
        }
        return isConfirmed;
    }

    static String header(ConsumerRecord<?, ?> letter, String name) {
        return new String(letter.headers().lastHeader("__dlq.errors." + name).value(), StandardCharsets.UTF_8);
    }

    static void readLetters() {
        var config = config(Map.of("auto.offset.reset", "earliest"));
        try (var reader = new KafkaConsumer<>(config, new StringDeserializer(), new StringDeserializer())) {
            reader.assign(List.of(new TopicPartition("dlq." + queue, 0)));
            while (true) {
                for (var letter : reader.poll(Duration.ofSeconds(1))) {
                    log("letter", header(letter, "partition"), header(letter, "offset"));
                }
            }
        }
    }

    public static void main(String[] args) throws Exception {
        // The clients must not log into the history.
        System.setOut(System.err);
        bootstrap = args[0];
        queue = args[1];
        partitions = Integer.parseInt(args[2]);
        List<Thread> producers = new ArrayList<>();
        for (int index = 0; index < PRODUCERS; index++) {
            int seed = index;
            producers.add(start(() -> produce(seed)));
        }
        for (int index = 0; index < MEMBERS; index++) start(() -> consume(false));
        // The members that stay need no group coordinator for a long time. One that joins does.
        start(() -> {
            for (; isProducing; Thread.sleep(300)) consume(true);
        });
        start(ShareLoad::readLetters);
        System.in.readAllBytes();
        isProducing = false;
        for (Thread producer : producers) producer.join();
        log("stopped");
    }
}
