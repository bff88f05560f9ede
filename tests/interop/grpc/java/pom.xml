<?xml version="1.0" encoding="UTF-8"?>
<!-- mvn -q process-classes -Dclient.version=VERSION -Dinterop.build=FOLDER leaves classes and the file `classpath` there. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>mqcontainer.interop</groupId>
    <artifactId>interop</artifactId>
    <version>1</version>
    <relativePath>../../java</relativePath>
  </parent>
  <artifactId>grpc</artifactId>

  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-client-java</artifactId>
      <version>${client.version}</version>
    </dependency>
  </dependencies>

  <build>
    <sourceDirectory>.</sourceDirectory>
  </build>
</project>
