<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Names what Client.java needs, with one version for all modules of the SDK. Nothing is built with it: see tools/client_programs.py. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>invalid.objstore</groupId>
  <artifactId>clients</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>software.amazon.awssdk</groupId>
      <artifactId>s3</artifactId>
      <version>2.42.0</version>
    </dependency>
  </dependencies>
  <build>
    <plugins>
      <plugin>
        <groupId>org.apache.maven.plugins</groupId>
        <artifactId>maven-dependency-plugin</artifactId>
        <version>3.8.1</version>
      </plugin>
    </plugins>
  </build>
</project>
