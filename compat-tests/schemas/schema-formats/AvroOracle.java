import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.charset.StandardCharsets;
import java.util.List;
import java.util.Map;
import java.util.TreeSet;
import org.apache.avro.Schema;
import org.apache.avro.SchemaCompatibility;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.avro.AvroSchema;
import org.apache.flink.avro.registry.confluent.shaded.io.confluent.kafka.schemaregistry.client.rest.entities.SchemaReference;

/** Answers each line of `texts SCHEMA DEPENDENCY` or `verdict READER WRITER`, with tabs between the parts. */
public class AvroOracle {
    public static void main(String[] arguments) throws Exception {
        var in = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        var out = new PrintStream(System.out, false, StandardCharsets.UTF_8);
        for (String line; (line = in.readLine()) != null; ) {
            String[] parts = line.split("\t");
            out.println(parts[0].equals("texts") ? texts(parts[1], parts[2]) : verdict(parts[1], parts[2]));
        }
        out.flush();
    }

    static String texts(String text, String dependency) {
        var references = List.of(new SchemaReference("d", "d", 1));
        var schema = new AvroSchema(text, references, Map.of("d", dependency), null);
        return schema.canonicalString() + "\t" + schema.normalize().canonicalString();
    }

    static String verdict(String reader, String writer) {
        var pair = SchemaCompatibility.checkReaderWriterCompatibility(
            new Schema.Parser().parse(reader), new Schema.Parser().parse(writer));
        var kinds = new TreeSet<String>();
        pair.getResult().getIncompatibilities().forEach(each -> kinds.add(each.getType().name()));
        return String.join(" ", kinds);
    }
}
