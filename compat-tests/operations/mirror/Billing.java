// Turns each order into an invoice exactly once, and aborts every third transaction. It ends when its input has
// a line. Its arguments are the brokers, its number, and the file to which it writes its part of the history,
// in the format of tests/history. System.nanoTime is the same clock as Python's time.monotonic_ns.
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.PrintStream;
import java.time.Duration;
import java.util.*;
import org.apache.kafka.clients.consumer.*;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

public class Billing {
    static final ObjectMapper JSON = new ObjectMapper();
    static int client;
    static PrintStream history;
    static KafkaConsumer<String, String> consumer;
    static KafkaProducer<String, String> producer;

    public static void main(String[] args) throws Exception {
        client = Integer.parseInt(args[1]);
        history = new PrintStream(args[2]);
        consumer = new KafkaConsumer<>(
            Map.of("bootstrap.servers", args[0], "group.id", "billing", "auto.offset.reset", "earliest",
                "enable.auto.commit", false, "isolation.level", "read_committed", "fetch.max.wait.ms", 50),
            new StringDeserializer(), new StringDeserializer());
        producer = new KafkaProducer<>(
            Map.of("bootstrap.servers", args[0], "transactional.id", "billing", "compression.type", "lz4"),
            new StringSerializer(), new StringSerializer());
        producer.initTransactions();
        consumer.subscribe(List.of("orders"));
        for (int count = 0; System.in.available() == 0; ) {
            long invoked = System.nanoTime();
            ConsumerRecords<String, String> orders = consumer.poll(Duration.ofMillis(100));
            if (!orders.isEmpty()) bill(orders, invoked, count++ % 3 == 0);
            // This leaves the processors to the tests beside it.
            Thread.sleep(50);
        }
        consumer.close();
        producer.close();
    }

    static void bill(ConsumerRecords<String, String> orders, long invoked, boolean aborts) throws Exception {
        List<Object> reads = new ArrayList<>(), steps = new ArrayList<>();
        steps.add(Map.of("Poll",
            Map.of("consumer", client, "isolation", "ReadCommitted", "completed", System.nanoTime(), "reads", reads)));
        Map<TopicPartition, OffsetAndMetadata> next = new HashMap<>();
        producer.beginTransaction();
        for (ConsumerRecord<String, String> order : orders) {
            int partition = order.partition();
            reads.add(Map.of("key", key(0, partition), "offset", order.offset(), "value", Long.parseLong(order.value())));
            steps.add(Map.of("Send", sendInvoice(partition)));
            next.put(new TopicPartition("orders", partition), new OffsetAndMetadata(order.offset() + 1, order.leaderEpoch(), ""));
        }
        producer.sendOffsetsToTransaction(next, consumer.groupMetadata());
        // An abort would otherwise drop the records before they reach the log.
        producer.flush();
        Map<String, Object> transaction = new HashMap<>(Map.of("transactional_id", "billing", "group", "billing", "steps", steps));
        if (aborts) {
            producer.abortTransaction();
            orders.partitions().forEach(it -> consumer.seek(it, orders.records(it).get(0).offset()));
            note(System.nanoTime(), "Ok", Map.of("Repositioned", client));
        } else {
            transaction.put("commit_invoked", System.nanoTime());
            producer.commitTransaction();
        }
        note(invoked, aborts ? "Fail" : "Ok", Map.of("Transaction", transaction));
    }

    /** Its value is odd, and that of an order is even. */
    static Object sendInvoice(int partition) {
        long now = System.nanoTime(), value = 2 * now + 1;
        Map<String, Object> send = new HashMap<>(Map.of("key", key(1, partition), "value", value, "invoked", now));
        producer.send(new ProducerRecord<>("invoices", partition, null, "" + value), (written, error) -> {
            if (error == null) send.putAll(Map.of("acknowledged", System.nanoTime(), "offset", written.offset()));
        });
        return send;
    }

    static Object key(int topic, int partition) {
        return Map.of("topic", topic, "partition", partition);
    }

    static void note(long invoked, String outcome, Object body) throws Exception {
        history.println(JSON.writeValueAsString(
            Map.of("client", client, "invoked", invoked, "completed", System.nanoTime(), "outcome", outcome, "body", body)));
    }
}
