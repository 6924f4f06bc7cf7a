<project xmlns="http://maven.apache.org/POM/4.0.0">
  <!-- Iceberg's Java library, the reference for the catalog. tools/client_programs.py copies its jars. -->
  <modelVersion>4.0.0</modelVersion>
  <groupId>invalid.objstore</groupId>
  <artifactId>iceberg-java</artifactId>
  <version>1</version>
  <dependencies>
    <dependency>
      <groupId>org.apache.iceberg</groupId>
      <artifactId>iceberg-core</artifactId>
      <!-- The release whose rules the catalog follows, as in the compatibility kit and the Spark runtime. -->
      <version>1.11.0</version>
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
