// Two applications of Kafka Streams copy the shop's orders through a repartition topic and a state store: one with the
// defaults, and one exactly once. The argument is the file with the login. They end when their input does.
import java.nio.file.*;
import java.util.*;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.*;
import org.apache.kafka.streams.kstream.*;

public class Billing {
    public static void main(String[] args) throws Exception {
        Path login = Path.of(args[0]);
        // With ten commits a second, it would fall behind for good on a busy machine with a debug build.
        var exactlyOnce = Map.of("processing.guarantee", "exactly_once_v2", "commit.interval.ms", "2000");
        var applications = List.of(
            start(login, "billing-reporter", "billing-reports", Map.of()),
            start(login, "billing-invoicer", "billing-invoices", exactlyOnce));
        System.in.readAllBytes();
        var leaving = CloseOptions.groupMembershipOperation(CloseOptions.GroupMembershipOperation.LEAVE_GROUP);
        for (KafkaStreams application : applications) application.close(leaving);
    }

    static KafkaStreams start(Path login, String name, String output, Map<String, String> own) throws Exception {
        Properties settings = new Properties();
        try (var file = Files.newBufferedReader(login)) {
            settings.load(file);
        }
        settings.putAll(Map.of("application.id", name, "state.dir", "streams-state"));
        settings.putAll(own);
        StreamsBuilder builder = new StreamsBuilder();
        var orders = builder.stream("shop-orders", Consumed.with(Serdes.String(), Serdes.ByteArray()))
            .repartition(Repartitioned.with(Serdes.String(), Serdes.ByteArray()).withName("orders").withNumberOfPartitions(2));
        orders.to(output, Produced.with(Serdes.String(), Serdes.ByteArray()));
        orders.groupByKey(Grouped.with(Serdes.String(), Serdes.ByteArray())).count(Materialized.as("counts"));
        KafkaStreams streams = new KafkaStreams(builder.build(), settings);
        streams.setStateListener((state, _) -> {
            if (state == KafkaStreams.State.PENDING_ERROR) System.out.println("failed\t" + name + "\tit has given up");
        });
        streams.start();
        return streams;
    }
}
