import java.io.BufferedReader;
import java.io.ByteArrayInputStream;
import java.io.ByteArrayOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.ByteBuffer;
import java.nio.charset.StandardCharsets;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.concurrent.Callable;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.CachedSchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.SchemaRegistryClient;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.exceptions.RestClientException;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.JsonNode;
import org.apache.flink.avro.shaded.com.fasterxml.jackson.databind.ObjectMapper;
import org.apache.flink.avro.shaded.org.apache.avro.Schema;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericData;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumReader;
import org.apache.flink.avro.shaded.org.apache.avro.generic.GenericDatumWriter;
import org.apache.flink.avro.shaded.org.apache.avro.io.DecoderFactory;
import org.apache.flink.avro.shaded.org.apache.avro.io.EncoderFactory;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroDeserializationSchema;
import org.apache.flink.formats.avro.registry.confluent.ConfluentRegistryAvroSerializationSchema;

/**
 * Confluent's Java client. schema_registry_test.py describes the requests. The jar has only Avro, and not
 * Confluent's serializers, so this class writes and reads the five bytes before a record.
 */
public class Agent {
    static final ObjectMapper JSON = new ObjectMapper();

    public static void main(String[] arguments) throws Exception {
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var out = new PrintStream(System.out, true, StandardCharsets.UTF_8);
        for (String line; (line = in.readLine()) != null; ) {
            JsonNode request = JSON.readTree(line);
            var client = new CachedSchemaRegistryClient(request.get("url").asText(), 100);
            Object answer;
            try {
                answer = switch (request.get("action").asText()) {
                    case "write" -> Map.of("value", write(client, request));
                    case "read" -> read(client, request);
                    case "flink" -> throughFlink(request);
                    default -> administer(client);
                };
            } catch (Exception error) {
                error.printStackTrace();
                answer = Map.of("error", error.toString());
            }
            out.println(JSON.writeValueAsString(answer));
        }
    }

    static byte[] write(SchemaRegistryClient client, JsonNode request) throws Exception {
        var reference = JSON.treeToValue(request.get("reference"), SchemaReference.class);
        client.register(reference.getSubject(), new AvroSchema(request.get("referenced").asText()));
        var schema = client.parseSchema("AVRO", request.get("schema").asText(), List.of(reference)).orElseThrow();
        int id = client.register(request.get("topic").asText() + "-value", schema);
        var bytes = new ByteArrayOutputStream();
        bytes.write(ByteBuffer.allocate(5).putInt(1, id).array());
        var type = (Schema) schema.rawSchema();
        var encoder = EncoderFactory.get().directBinaryEncoder(bytes, null);
        new GenericDatumWriter<>(type).write(datum(type, request.get("record")), encoder);
        return bytes.toByteArray();
    }

    static Object datum(Schema type, JsonNode value) throws Exception {
        if (type.getType() == Schema.Type.ENUM) return new GenericData.EnumSymbol(type, value.asText());
        if (type.getType() == Schema.Type.ARRAY) {
            var items = new ArrayList<>();
            for (JsonNode item : value) items.add(datum(type.getElementType(), item));
            return items;
        }
        if (type.getType() != Schema.Type.RECORD) return JSON.treeToValue(value, Object.class);
        var record = new GenericData.Record(type);
        for (var field : type.getFields()) record.put(field.pos(), datum(field.schema(), value.get(field.name())));
        return record;
    }

    static JsonNode read(SchemaRegistryClient client, JsonNode request) throws Exception {
        var bytes = new ByteArrayInputStream(request.get("value").binaryValue());
        int id = ByteBuffer.wrap(bytes.readNBytes(5)).getInt(1);
        var type = (Schema) client.getSchemaBySubjectAndId(request.get("topic").asText() + "-value", id).rawSchema();
        Object record = new GenericDatumReader<>(type).read(null, DecoderFactory.get().binaryDecoder(bytes, null));
        return JSON.readTree(record.toString());
    }

    /** Flink's own serializer and deserializer get nothing but the URL. They know no references. */
    static JsonNode throughFlink(JsonNode request) throws Exception {
        String url = request.get("url").asText();
        var type = new Schema.Parser().parse(request.get("schema").asText());
        byte[] value = ConfluentRegistryAvroSerializationSchema.forGeneric("flink-value", type, url)
            .serialize((GenericData.Record) datum(type, request.get("record")));
        Object record = ConfluentRegistryAvroDeserializationSchema.forGeneric(type, url).deserialize(value);
        return JSON.readTree(record.toString());
    }

    static Map<String, Object> administer(SchemaRegistryClient client) throws Exception {
        String subject = ":.java:numbers";
        AvroSchema small = new AvroSchema("\"int\""), large = new AvroSchema("\"long\"");
        expect(client.setMode("IMPORT", subject), "IMPORT");
        expect(client.register(subject, small, 3, 70), 70);
        client.deleteMode(subject);
        expect(refusal(() -> client.getMode(subject)), 40409);
        expect(client.updateCompatibility(subject, "FULL"), "FULL");
        expect(client.getCompatibility(subject), "FULL");
        expect(client.testCompatibility(subject, large), false);
        expect(client.testCompatibilityVerbose(subject, large).toString().contains("TYPE_MISMATCH"), true);
        expect(refusal(() -> client.register(subject, large)), 409);
        client.deleteCompatibility(subject);
        expect(client.testCompatibilityVerbose(subject, large), List.of());
        expect(client.register(subject, large), 71);
        expect(client.getVersion(subject, large), 4);
        expect(client.getLatestSchemaMetadata(subject).getId(), 71);
        expect(client.getSchemas(subject, false, false), List.of(small, large));
        expect(new ArrayList<>(client.getAllSubjectsByPrefix(":.java:")), List.of(subject));
        expect(client.deleteSchemaVersion(subject, "3"), 3);
        expect(client.deleteSubject(subject), List.of(4));
        expect(client.deleteSubject(subject, true), List.of(3, 4));
        expect(refusal(() -> client.getAllVersions(subject)), 40401);
        return Map.of();
    }

    static Object refusal(Callable<Object> call) throws Exception {
        try {
            return call.call();
        } catch (RestClientException error) {
            return error.getErrorCode();
        }
    }

    static void expect(Object actual, Object expected) {
        if (!expected.equals(actual)) throw new IllegalStateException("expected " + expected + ", got " + actual);
    }
}
