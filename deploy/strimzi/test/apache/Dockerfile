# Stands in for Strimzi's own image. The context `libs` has the jars that pom.xml names.
# It stays on Java 17, because machines that cannot pull images have only this base image with Java.
FROM eclipse-temurin:17-jre
COPY --from=libs *.jar /opt/kafka/libs/
COPY --chmod=755 *.sh /opt/kafka/
USER 1001:0
WORKDIR /opt/kafka
ENTRYPOINT []
