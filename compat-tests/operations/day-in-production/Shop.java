// The shop's Java clients. shop_librdkafka.py has the same arguments, and workloads.py reads the lines that they print.
import java.nio.charset.StandardCharsets;
import java.nio.file.*;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

public class Shop {
    static final List<String> TOPICS = List.of("shop-orders", "shop-clicks");
    static final Properties LOGIN = new Properties();
    static volatile boolean isOver;

    public static void main(String[] args) throws Exception {
        try (var file = Files.newBufferedReader(Path.of(args[1]))) {
            LOGIN.load(file);
        }
        Thread.setDefaultUncaughtExceptionHandler((thread, error) -> {
            error.printStackTrace();
            tell("failed", thread.getName(), error);
        });
        if (args[0].equals("read")) {
            new Thread(Shop::read, "java").start();
        } else {
            long first = Long.parseLong(args[2]);
            new Thread(() -> write("java", first, false), "java").start();
            new Thread(() -> write("transactional", first, true), "transactional").start();
        }
        System.in.readAllBytes();
        isOver = true;
    }

    static void write(String writer, long first, boolean usesTransactions) {
        Properties settings = settings();
        if (usesTransactions) settings.put("transactional.id", "shop-checkout");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new ByteArraySerializer())) {
            if (usesTransactions) producer.initTransactions();
            for (long number = first; !isOver; number++) {
                if (Files.exists(Path.of("pause"))) {
                    producer.flush();
                    tell("paused", writer);
                } else if (usesTransactions) {
                    transact(producer, writer + "-" + number, number % 4 == 0);
                } else {
                    send(producer, writer + "-" + number);
                }
                sleep(usesTransactions ? 700 : 200);
            }
        }
    }

    static void send(Producer<String, byte[]> producer, String key) {
        for (String topic : TOPICS) {
            producer.send(record(topic, key), (written, error) -> {
                if (error == null) tell("acknowledged", topic, key, written.partition());
                else tell("failed", topic, key, error);
            });
        }
    }

    static void transact(Producer<String, byte[]> producer, String key, boolean aborts) {
        producer.beginTransaction();
        var sends = TOPICS.stream().map(topic -> producer.send(record(topic, key))).toList();
        // An abort would otherwise drop the records before they reach the log.
        producer.flush();
        if (aborts) producer.abortTransaction();
        else producer.commitTransaction();
        for (var send : sends) {
            RecordMetadata written;
            try {
                written = send.get();
            } catch (Exception error) {
                throw new IllegalStateException(error);
            }
            tell(aborts ? "aborted" : "acknowledged", written.topic(), key, written.partition());
        }
    }

    /** The value is that of `value_of` in verdicts.py. */
    static ProducerRecord<String, byte[]> record(String topic, String key) {
        String value = "\0\0\0\0\1{\"id\":\"" + key + "\"}";
        return new ProducerRecord<>(topic, key, value.getBytes(StandardCharsets.UTF_8));
    }

    static void read() {
        Properties settings = settings();
        settings.put("group.id", "shop-java");
        try (var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new ByteArrayDeserializer())) {
            consumer.subscribe(TOPICS, new ConsumerRebalanceListener() {
                @Override public void onPartitionsRevoked(Collection<TopicPartition> partitions) {}

                @Override public void onPartitionsAssigned(Collection<TopicPartition> partitions) {
                    tell("assigned", "java");
                }
            });
            while (!isOver) {
                for (var record : consumer.poll(Duration.ofMillis(500))) tell("read", record.topic(), record.key(), "java");
            }
        }
    }

    static Properties settings() {
        return (Properties) LOGIN.clone();
    }

    static void tell(Object... fields) {
        // One write, because other processes append to the same file.
        var texts = Arrays.stream(fields).map(it -> it.toString().replace('\n', ' ')).toList();
        System.out.print(String.join("\t", texts) + "\n");
    }

    static void sleep(long milliseconds) {
        try {
            Thread.sleep(milliseconds);
        } catch (InterruptedException error) {
            throw new IllegalStateException(error);
        }
    }
}
