# The official Java clients in a container: the tests of compat-tests/clients/java, and what a kept volume must give back. BOOTSTRAP is the node.
# It stays on Java 17, because machines that cannot pull images have only this base image with Java.
FROM eclipse-temurin:17-jre
RUN apt-get update && \
    apt-get install -y --no-install-recommends maven openjdk-17-jdk-headless && \
    rm -rf /var/lib/apt/lists/*
WORKDIR /clients
COPY compat-tests/clients/java/pom.xml .
COPY compat-tests/clients/java/src src
COPY docker/clients/KeptVolume.java src/modern/java/compat/
COPY docker/clients/clients /usr/local/bin/clients
# Compiles, and fetches all that a run needs: Surefire gets its test engine only when there is a test to run.
RUN echo 'package compat; class Nothing { @org.junit.jupiter.api.Test void passes() {} }' > src/common/java/compat/Nothing.java && \
    clients 4.4.0 -Dtest=Nothing && clients 1.0.0 -Dtest=Nothing
# The load under which docker/test kills the nodes of a cluster.
COPY compat-tests/with-apache-kafka/mixed-cluster/Load.java load/
RUN mvn -B -q org.apache.maven.plugins:maven-dependency-plugin:3.11.0:copy-dependencies -DoutputDirectory=load && \
    javac -cp 'load/*' load/Load.java
ENTRYPOINT ["clients"]
CMD ["all"]
