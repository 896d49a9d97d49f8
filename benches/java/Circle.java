// The Kafka Streams application of `scripts/bench syncs`: Circle.java BOOTSTRAP TOPIC DIRECTORY.
// It copies the topic to its own end, so its backlog never runs out. Its group is named like the topic.

import java.util.Map;
import org.apache.kafka.common.serialization.Serdes;
import org.apache.kafka.streams.KafkaStreams;
import org.apache.kafka.streams.StreamsBuilder;
import org.apache.kafka.streams.StreamsConfig;

void main(String[] arguments) {
    var builder = new StreamsBuilder();
    builder.stream(arguments[1]).to(arguments[1]);
    var config = Map.of(
        "bootstrap.servers", arguments[0],
        "application.id", arguments[1],
        "state.dir", arguments[2],
        "default.key.serde", Serdes.ByteArraySerde.class,
        "default.value.serde", Serdes.ByteArraySerde.class,
        "processing.guarantee", "exactly_once_v2");
    new KafkaStreams(builder.build(), new StreamsConfig(config)).start();
}
