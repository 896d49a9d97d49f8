import com.fasterxml.jackson.databind.JsonNode;
import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.*;
import java.util.concurrent.ExecutionException;
import org.apache.kafka.clients.consumer.KafkaConsumer;
import org.apache.kafka.clients.producer.*;
import org.apache.kafka.common.Metric;
import org.apache.kafka.common.MetricName;
import org.apache.kafka.common.TopicPartition;
import org.apache.kafka.common.serialization.*;

/** Runs the cases of client_matrix.py with the Java client. */
public class SecureAgent {
    static final String SECURITY = "org.apache.kafka.common.security.";

    static String jaas(JsonNode test) {
        String user = test.get("user").asText();
        String credentials = " required username=\"" + user + "\" password=" + test.get("password");
        return switch (test.get("mechanism").asText()) {
            case "PLAIN" -> SECURITY + "plain.PlainLoginModule" + credentials;
            case "OAUTHBEARER" -> SECURITY + "oauthbearer.OAuthBearerLoginModule required";
            case "GSSAPI" -> "com.sun.security.auth.module.Krb5LoginModule required useKeyTab=true keyTab="
                + test.get("keytab") + " principal=" + user;
            default -> SECURITY + "scram.ScramLoginModule" + credentials
                + (test.get("is_delegated").asBoolean() ? " tokenauth=true" : "");
        };
    }

    static Map<String, Object> config(JsonNode test) throws Exception {
        var config = new HashMap<String, Object>();
        config.put("bootstrap.servers", test.get("address").asText());
        config.put("security.protocol", test.get("protocol").asText());
        config.put("ssl.truststore.type", "PEM");
        config.put("ssl.truststore.location", test.get("authority").asText());
        config.putAll(Map.of("retries", 0, "fetch.max.wait.ms", 10, "metric.reporters", ""));
        if (!test.get("key").asText().isEmpty()) {
            config.put("ssl.keystore.type", "PEM");
            config.put("ssl.keystore.key", Files.readString(Path.of(test.get("key").asText())));
            config.put("ssl.keystore.certificate.chain", Files.readString(Path.of(test.get("certificate").asText())));
        }
        String mechanism = test.get("mechanism").asText();
        if (!mechanism.isEmpty()) {
            config.put("sasl.mechanism", mechanism);
            config.put("sasl.jaas.config", jaas(test) + ";");
            config.put("sasl.kerberos.service.name", "kafka");
        }
        if (mechanism.equals("OAUTHBEARER")) {
            config.put("sasl.login.callback.handler.class", SECURITY + "oauthbearer.OAuthBearerLoginCallbackHandler");
            config.put("sasl.oauthbearer.token.endpoint.url", test.get("token_url").asText());
            config.put("sasl.oauthbearer.client.credentials.client.id", test.get("user").asText());
            config.put("sasl.oauthbearer.client.credentials.client.secret", test.get("password").asText());
        }
        return config;
    }

    static Object total(Map<MetricName, ? extends Metric> metrics, String name) {
        return metrics.values().stream().filter(it -> it.metricName().name().equals(name)).findAny().get().metricValue();
    }

    static Map<String, Object> produceAndFetch(JsonNode test) throws Exception {
        var partition = new TopicPartition(test.get("topic").asText(), 0);
        var record = new ProducerRecord<String, String>(partition.topic(), test.get("value").asText());
        long offset;
        Object written;
        try (var producer = new KafkaProducer<>(config(test), new StringSerializer(), new StringSerializer())) {
            producer.send(record).get();
            Thread.sleep(test.get("pause_ms").asLong());
            offset = producer.send(record).get().offset();
            written = total(producer.metrics(), "byte-total");
        }
        try (var consumer = new KafkaConsumer<>(config(test), new StringDeserializer(), new StringDeserializer())) {
            consumer.assign(List.of(partition));
            consumer.seek(partition, offset);
            String value = consumer.poll(Duration.ofSeconds(60)).iterator().next().value();
            return Map.of("value", value, "written", written, "read", total(consumer.metrics(), "bytes-consumed-total"));
        }
    }

    public static void main(String[] args) throws Exception {
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in));
        for (String line = input.readLine(); line != null; line = input.readLine()) {
            Map<String, Object> outcome;
            try {
                outcome = produceAndFetch(json.readTree(line));
            } catch (Exception error) {
                Throwable cause = error instanceof ExecutionException ? error.getCause() : error;
                outcome = Map.of("error", cause.getClass().getSimpleName(), "message", "" + cause.getMessage());
            }
            System.out.println(json.writeValueAsString(outcome));
        }
    }
}
