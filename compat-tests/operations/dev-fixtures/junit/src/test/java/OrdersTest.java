import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import java.util.Map;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.KafkaProducer;
import org.apache.kafka.clients.producer.ProducerRecord;
import org.apache.kafka.common.serialization.StringDeserializer;
import org.apache.kafka.common.serialization.StringSerializer;
import org.junit.jupiter.api.Test;

class OrdersTest extends KafkaFixture {
    @Test
    void groupReadsTheRecord() throws Exception {
        Map<String, Object> settings =
                Map.of("bootstrap.servers", bootstrapServers, "group.id", "billing", "auto.offset.reset", "earliest");
        try (var producer = new KafkaProducer<>(settings, new StringSerializer(), new StringSerializer());
                var consumer = new KafkaConsumer<>(settings, new StringDeserializer(), new StringDeserializer())) {
            producer.send(new ProducerRecord<>("orders", "first")).get();
            consumer.subscribe(List.of("orders"));
            assertEquals("first", consumer.poll(Duration.ofSeconds(60)).iterator().next().value());
        }
    }
}
