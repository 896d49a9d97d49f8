// The Java client of `scripts/bench production`. harness/production_clients.py describes its commands.

import static java.nio.charset.StandardCharsets.US_ASCII;

import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.HashMap;
import java.util.HexFormat;
import java.util.List;
import java.util.Map;
import java.util.concurrent.locks.LockSupport;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.errors.WakeupException;
import org.apache.kafka.common.serialization.ByteArrayDeserializer;
import org.apache.kafka.common.serialization.ByteArraySerializer;

public final class Production {
    static final int TIME_DIGITS = 12, UNREAD_MAX = 20_000;
    static final long ORIGIN = System.nanoTime();
    static final List<byte[]> KEYS = new ArrayList<>(), VALUES = new ArrayList<>();
    // It changes only between runs, when the groups have read everything.
    static int timeAt = 9;

    final String topic;
    final KafkaProducer<byte[], byte[]> producer;
    final Group first, second;

    static final class Group extends Thread {
        final KafkaConsumer<byte[], byte[]> consumer;
        volatile long[] latencies;
        volatile int read;

        Group(Map<String, Object> common, String topic, int number) {
            var config = new HashMap<>(common);
            config.put("group.id", topic + "-" + number);
            config.put("auto.offset.reset", "earliest");
            config.put("auto.commit.interval.ms", 1000);
            consumer = new KafkaConsumer<>(config, new ByteArrayDeserializer(), new ByteArrayDeserializer());
            consumer.subscribe(List.of(topic));
        }

        @Override
        public void run() {
            try {
                while (true) poll();
            } catch (WakeupException closing) {
                consumer.close();
            }
        }

        void poll() {
            var records = consumer.poll(Duration.ofSeconds(1));
            long now = micros();
            for (var record : records) {
                long due = 0;
                for (int at = timeAt; at < timeAt + TIME_DIGITS; at++) {
                    due = due * 10 + record.value()[at] - '0';
                }
                latencies[read] = now - due;
                read++;
            }
        }
    }

    Production(String[] words) {
        topic = words[2];
        var config = new HashMap<String, Object>();
        config.put("bootstrap.servers", words[1]);
        config.put("security.protocol", "SASL_SSL");
        config.put("ssl.truststore.type", "PEM");
        config.put("ssl.truststore.location", words[4]);
        config.put("sasl.mechanism", "SCRAM-SHA-256");
        config.put("sasl.jaas.config", "org.apache.kafka.common.security.scram.ScramLoginModule required"
                + " username=\"" + words[5] + "\" password=\"" + words[6] + "\";");
        first = new Group(config, topic, 0);
        second = new Group(config, topic, 1);
        first.start();
        second.start();
        config.putAll(Map.of("acks", "all", "enable.idempotence", true, "compression.type", words[3]));
        producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
    }

    static long micros() {
        return (System.nanoTime() - ORIGIN) / 1000;
    }

    static void check(Throwable error) {
        if (error != null) {
            error.printStackTrace();
            Runtime.getRuntime().halt(1);
        }
    }

    void waitUntilRead(int count) {
        while (first.read < count || second.read < count) LockSupport.parkNanos(1_000_000);
    }

    void send(int index, long due) {
        while (micros() < due) LockSupport.parkNanos((due - micros()) * 1000);
        waitUntilRead(index - UNREAD_MAX);
        byte[] key = KEYS.get(index % KEYS.size()), value = VALUES.get(index % KEYS.size());
        for (int at = timeAt + TIME_DIGITS - 1; at >= timeAt; at--, due /= 10) {
            value[at] = (byte) ('0' + due % 10);
        }
        producer.send(new ProducerRecord<>(topic, key, value), (metadata, error) -> check(error));
    }

    String run(int count, int rate) {
        for (var group : List.of(first, second)) {
            group.latencies = new long[count];
            group.read = 0;
        }
        long start = micros();
        for (int index = 0; index < count; index++) {
            send(index, rate == 0 ? micros() : start + index * 1000L / rate * 1000);
        }
        producer.flush();
        waitUntilRead(count);
        long elapsed = micros() - start;
        long[] all = Arrays.copyOf(first.latencies, 2 * count);
        System.arraycopy(second.latencies, 0, all, count, count);
        Arrays.sort(all);
        return elapsed + " " + all[count] + " " + all[(int) (all.length * 99L / 100)];
    }

    void close() throws InterruptedException {
        first.consumer.wakeup();
        second.consumer.wakeup();
        producer.close();
        first.join();
        second.join();
    }

    static void useValues(Path file) throws IOException {
        VALUES.clear();
        for (String line : Files.readAllLines(file)) VALUES.add(HexFormat.of().parseHex(line));
        timeAt = new String(VALUES.get(0), US_ASCII).indexOf("0".repeat(TIME_DIGITS));
    }

    public static void main(String[] arguments) throws Exception {
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> check(error));
        for (String line : Files.readAllLines(Path.of(arguments[0]))) {
            String[] record = line.split("\t");
            KEYS.add(record[0].getBytes(US_ASCII));
            VALUES.add(record[1].getBytes(US_ASCII));
        }
        var commands = new BufferedReader(new InputStreamReader(System.in));
        Production load = null;
        for (String line; (line = commands.readLine()) != null; ) {
            String[] words = line.split("\t");
            switch (words[0]) {
                case "open" -> load = new Production(words);
                case "values" -> useValues(Path.of(words[1]));
                case "close" -> load.close();
                default -> System.out.print(load.run(Integer.parseInt(words[1]), Integer.parseInt(words[2])));
            }
            System.out.println();
        }
        System.exit(0);
    }
}
