<?xml version="1.0" encoding="UTF-8"?>
<!-- The jars of Strimzi's OAuth library. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <groupId>kavka.compat</groupId>
  <artifactId>strimzi-oauth</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>io.strimzi</groupId><artifactId>kafka-oauth-server</artifactId><version>0.18.1</version></dependency>
    <dependency><groupId>io.strimzi</groupId><artifactId>kafka-oauth-client</artifactId><version>0.18.1</version></dependency>
  </dependencies>
  <build>
    <plugins>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.11.0</version>
      </plugin>
    </plugins>
  </build>
</project>
