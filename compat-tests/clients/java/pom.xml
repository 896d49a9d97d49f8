<?xml version="1.0" encoding="UTF-8"?>
<!-- The official Java client in the version that is asked for: mvn test -Dkafka.clients.version=1.0.0 -Dsources=tutorial -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>kavka.compat</groupId>
  <artifactId>java</artifactId>
  <version>1</version>
  <properties>
    <kafka.clients.version>4.4.0</kafka.clients.version>
    <!-- Sources beside src/common that this client version can compile: modern (2.8 on) or tutorial (1.0 code). -->
    <sources>modern</sources>
    <compat.build>${project.basedir}/target</compat.build>
    <maven.compiler.release>25</maven.compiler.release>
    <surefire.version>3.7.0</surefire.version>
    <project.build.sourceEncoding>UTF-8</project.build.sourceEncoding>
  </properties>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka-clients</artifactId><version>${kafka.clients.version}</version></dependency>
    <dependency><groupId>org.junit.jupiter</groupId><artifactId>junit-jupiter</artifactId><version>6.1.3</version></dependency>
    <!-- Kafka's clients bring the API of slf4j 1.7, which finds no provider of slf4j 2. -->
    <dependency><groupId>org.slf4j</groupId><artifactId>slf4j-simple</artifactId><version>1.7.36</version></dependency>
  </dependencies>
  <build>
    <directory>${compat.build}</directory>
    <plugins>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-compiler-plugin</artifactId>
        <version>3.16.0</version>
        <executions>
          <execution>
            <id>default-testCompile</id>
            <configuration>
              <compileSourceRoots>
                <root>${project.basedir}/src/common/java</root>
                <root>${project.basedir}/src/${sources}/java</root>
              </compileSourceRoots>
            </configuration>
          </execution>
        </executions>
      </plugin>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-surefire-plugin</artifactId>
        <version>${surefire.version}</version>
        <configuration>
          <argLine>-Xmx512m -XX:TieredStopAtLevel=1 -XX:+UseSerialGC -Dorg.slf4j.simpleLogger.defaultLogLevel=error</argLine>
          <systemPropertyVariables><kafka.clients.version>${kafka.clients.version}</kafka.clients.version></systemPropertyVariables>
          <!-- The tests mostly wait, and each has its own topics and groups. Classes take turns, or Surefire would mix their reports. -->
          <properties>
            <configurationParameters>
              junit.jupiter.execution.parallel.enabled = true
              junit.jupiter.execution.parallel.mode.default = concurrent
              junit.jupiter.execution.parallel.mode.classes.default = same_thread
              junit.jupiter.execution.parallel.config.strategy = fixed
              junit.jupiter.execution.parallel.config.fixed.parallelism = 4
              junit.jupiter.execution.parallel.config.fixed.max-pool-size = 4
            </configurationParameters>
          </properties>
          <trimStackTrace>false</trimStackTrace>
          <forkedProcessTimeoutInSeconds>600</forkedProcessTimeoutInSeconds>
        </configuration>
      </plugin>
    </plugins>
  </build>
  <profiles>
    <!-- docker/clients/Dockerfile has Java 17 and Debian's Maven 3.8, so the sources must compile with those too. -->
    <profile>
      <id>container</id>
      <properties>
        <maven.compiler.release>17</maven.compiler.release>
        <!-- Later releases need Maven 3.9. -->
        <surefire.version>3.6.1</surefire.version>
      </properties>
    </profile>
  </profiles>
</project>
