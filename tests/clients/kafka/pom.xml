<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- The Kafka broker for the notification tests. tools/client_programs.py copies its jars. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>invalid.objstore</groupId>
  <artifactId>kafka</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.kafka</groupId>
      <artifactId>kafka_2.13</artifactId>
      <version>4.4.0</version>
    </dependency>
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
