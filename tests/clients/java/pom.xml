<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- The SDKs that the programs in this folder need. Nothing is built with this file: see tools/client_programs.py. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>invalid.objstore</groupId>
  <artifactId>clients</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>software.amazon.awssdk</groupId>
      <artifactId>s3</artifactId>
      <version>2.61.10</version>
    </dependency>
    <dependency>
      <groupId>io.minio</groupId>
      <artifactId>minio</artifactId>
      <!-- Not the latest release, on purpose: the XML parser of 8.5 rejects unknown elements. -->
      <version>8.5.17</version>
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
