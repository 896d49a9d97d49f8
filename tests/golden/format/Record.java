import java.io.*;
import java.nio.file.*;
import java.util.*;

/**
 * Records what kafka-storage.sh format prints and writes for each kind of node, one JSON object a line:
 *
 * <pre>java -cp 'KAFKA_LIBS/*' Record.java expected.jsonl</pre>
 */
public class Record {
    static final String VOTERS = "1@a:9093:JEXY6aqzQY-32P5TStzaFg,2@[::1]:9094:MvDxzVmcRsaTz33bUuRU6A";
    static final String SCRAM = " -S SCRAM-SHA-512=[name=a,password=b,salt=c2FsdA==]";
    static final List<String> FOR_EACH_NODE = List.of("", "-s", "-N", "-I " + VOTERS, "-f kraft.version=1");
    static final List<String> FOR_ONE_NODE = List.of(
        "-I 3@c:1:JEXY6aqzQY-32P5TStzaFg,2@b:1:MvDxzVmcRsaTz33bUuRU6A",
        "-I 1@a:1:JEXY6aqzQY-32P5TStzaFg,1@b:1:MvDxzVmcRsaTz33bUuRU6A", "-I " + VOTERS + ",", "-I ,",
        "-I -1@a:1:JEXY6aqzQY-32P5TStzaFg", "-s -r 3.9", "-s -r 3.8", "-N -r 3.3-IV3", "-s -r 4.0", "-s -r 4.1",
        "-s -f metadata.version=24", "-s -f metadata.version=3", "-s -r 4.0 -f metadata.version=25",
        "-s -f transaction.version=1 -f group.version=0", "-s -f kraft.version=0", "-N -f kraft.version=1",
        "-s -r 3.9 -f eligible.leader.replicas.version=1", "-s -r 3.9 -f transaction.version=2",
        "-s -f group.version=0 -f group.version=1", "-s -f share.version=1 -f streams.version=0",
        "-s" + SCRAM, "-N -r 3.4" + SCRAM);

    public static void main(String[] arguments) throws Exception {
        try (PrintStream out = new PrintStream(arguments[0])) {
            for (String roles : List.of("broker,controller", "controller", "broker"))
                for (String quorum : List.of("bootstrap.servers=a:9093",
                        roles.equals("broker") ? "voters=2@b:9093" : "voters=1@a:9093,2@b:9093"))
                    for (String flags : FOR_EACH_NODE) out.println(format(roles, quorum, flags, ""));
            for (String flags : FOR_ONE_NODE) out.println(format("controller", "bootstrap.servers=a:9093", flags, ""));
            out.println(format("broker", "bootstrap.servers=a:9093", SCRAM, ""));
            // Kafka prints two directories in the order of their hashes. Keep a run in which DIR/a comes first.
            for (String more : List.of("metadata.log.dir=DIR/m\n", "advertised.listeners=C://x:1\n",
                    "listeners=C://a:1,D://b:2\ncontroller.listener.names=D,C\n"))
                out.println(format("controller", "bootstrap.servers=a:9093", "-s", more));
        }
    }

    static String format(String roles, String quorum, String flags, String more) throws Exception {
        Path dir = Files.createTempDirectory("format"), file = Files.createTempFile("server", ".properties");
        String config = "node.id=1\nlog.dirs=DIR/a\ncontroller.listener.names=C\nprocess.roles=" + roles + "\nlisteners="
            + roles.replace("broker", "PLAINTEXT://:9092").replace("controller", "C://:9093")
            + "\ncontroller.quorum." + quorum + "\n" + more;
        Files.writeString(file, config.replace("DIR", dir.toString()));
        flags = flags.replace("-I ", "--initial-controllers=");
        Map<String, Object> result = new TreeMap<>(Map.of("config", config, "flags", flags));
        ByteArrayOutputStream printed = new ByteArrayOutputStream();
        try {
            String command = "format -t 4L6g3nShT-eMCtK--X86sw -c " + file + " " + flags;
            kafka.tools.StorageTool.execute(command.split(" +"), new PrintStream(printed));
            result.put("output", printed.toString().replace(dir.toString(), "DIR"));
        } catch (Exception error) {
            result.put("error", error.getMessage());
        }
        Map<String, byte[]> files = new TreeMap<>();
        for (Path path : Files.walk(dir).filter(Files::isRegularFile).toList())
            files.put(dir.relativize(path).toString(), Files.readAllBytes(path));
        result.put("files", files);
        return new com.fasterxml.jackson.databind.ObjectMapper().writeValueAsString(result);
    }
}
