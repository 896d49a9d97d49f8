import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Future;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.clients.producer.RecordMetadata;
import org.apache.kafka.common.KafkaException;
import org.apache.kafka.common.serialization.ByteArraySerializer;

/** Apache Kafka's producer. It answers each line of JSON with one, as senders.py describes. */
public class Sender {
    static final ObjectMapper JSON = new ObjectMapper();
    static final List<Future<RecordMetadata>> sent = new ArrayList<>();
    static KafkaProducer<byte[], byte[]> producer;

    public static void main(String[] arguments) throws Exception {
        var in = new BufferedReader(new InputStreamReader(System.in));
        for (String line; (line = in.readLine()) != null; ) {
            Object answer;
            try {
                act(JSON.readTree(line));
                answer = Map.of("outcomes", outcomes(), "retries", retries());
            } catch (KafkaException error) {
                answer = Map.of("error", error.toString());
            }
            System.out.println(JSON.writeValueAsString(answer));
        }
    }

    static void act(JsonNode request) throws Exception {
        switch (request.get("action").asText()) {
            case "open" -> open(request.get("config"));
            case "send" -> send(request.get("records"));
            case "flush" -> producer.flush();
            case "begin" -> producer.beginTransaction();
            case "commit" -> producer.commitTransaction();
            case "abort" -> producer.abortTransaction();
            default -> {}
        }
    }

    static void open(JsonNode settings) {
        if (producer != null) producer.close(java.time.Duration.ZERO);
        Map<String, Object> config = new HashMap<>();
        settings.properties().forEach(each -> config.put(each.getKey(), each.getValue().asText()));
        producer = new KafkaProducer<>(config, new ByteArraySerializer(), new ByteArraySerializer());
        if (config.containsKey("transactional.id")) producer.initTransactions();
    }

    static void send(JsonNode records) throws Exception {
        sent.clear();
        for (JsonNode each : records) {
            var record = new ProducerRecord<>(
                each.get("topic").asText(), each.get("key").binaryValue(), each.get("value").binaryValue());
            for (var header : each.get("headers").properties()) {
                record.headers().add(header.getKey(), header.getValue().binaryValue());
            }
            sent.add(producer.send(record));
        }
    }

    static List<String> outcomes() throws InterruptedException {
        List<String> outcomes = new ArrayList<>();
        for (var future : sent) {
            try {
                outcomes.add(future.isDone() && future.get() != null ? "stored" : "pending");
            } catch (ExecutionException error) {
                outcomes.add(error.getCause().toString());
            }
        }
        return outcomes;
    }

    static Object retries() {
        return producer.metrics().values().stream()
            .filter(each -> each.metricName().name().equals("record-retry-total"))
            .mapToDouble(each -> (Double) each.metricValue()).max().orElse(0);
    }
}
