# Apache Kafka as the image apache/kafka starts it: its own class turns the variables into a file, and formats the node.
# It stays on Java 17, because machines that cannot pull images have only this base image with Java.
FROM eclipse-temurin:17-jre
RUN install -d -o 1000 /tmp/kafka-logs /opt/kafka/config /var/lib/kafka/data
USER 1000:1000
VOLUME /var/lib/kafka/data
ENV CLASSPATH=/opt/kafka/libs/* JAVA_TOOL_OPTIONS="-XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Xmx512m"
CMD java kafka.docker.KafkaDockerWrapper setup -D /none -M /none -F /opt/kafka/config && \
    exec java kafka.Kafka /opt/kafka/config/server.properties
