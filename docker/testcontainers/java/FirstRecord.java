import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.function.Supplier;
import org.apache.kafka.clients.consumer.ConsumerRecords;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.testcontainers.DockerClientFactory;
import org.testcontainers.containers.GenericContainer;
import org.testcontainers.kafka.ConfluentKafkaContainer;
import org.testcontainers.kafka.KafkaContainer;
import org.testcontainers.utility.DockerImageName;

/** Starts the image with both Kafka containers of Testcontainers, and writes and reads a record in each. */
public final class FirstRecord {
    public static void main(String[] arguments) throws Exception {
        DockerImageName image = DockerImageName.parse(arguments[0]);
        // The search for a Docker engine is no part of the times.
        DockerClientFactory.instance().client();
        try (var kafka = new KafkaContainer(image.asCompatibleSubstituteFor("apache/kafka"))) {
            run(kafka, kafka::getBootstrapServers);
        }
        try (var kafka = new ConfluentKafkaContainer(image.asCompatibleSubstituteFor("confluentinc/cp-kafka"))) {
            run(kafka, kafka::getBootstrapServers);
        }
    }

    private static void run(GenericContainer<?> kafka, Supplier<String> servers) throws Exception {
        long began = System.nanoTime();
        kafka.start();
        long started = System.nanoTime();
        Map<String, Object> settings = Map.of(
            "bootstrap.servers", servers.get(), "group.id", "shop", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
             var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("orders", "first")).get();
            consumer.subscribe(List.of("orders"));
            ConsumerRecords<String, String> records = consumer.poll(Duration.ofSeconds(60));
            if (records.count() != 1 || !records.iterator().next().value().equals("first")) {
                throw new AssertionError("The record did not come back.");
            }
            System.out.printf("Java, %s: started after %d ms, first record after %d ms%n",
                kafka.getClass().getSimpleName(), (started - began) / 1_000_000, (System.nanoTime() - began) / 1_000_000);
        }
    }
}
