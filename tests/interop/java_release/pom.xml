<?xml version="1.0" encoding="UTF-8"?>
<!-- The servers and the client of the RocketMQ release that -Drocketmq.version names. This is apart from ../java,
     so that only the release tests download them. -->
<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>mqcontainer.interop</groupId>
    <artifactId>interop</artifactId>
    <version>1</version>
    <relativePath>../java/pom.xml</relativePath>
  </parent>
  <artifactId>release</artifactId>

  <dependencies>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-namesrv</artifactId>
      <version>${rocketmq.version}</version>
    </dependency>
    <dependency>
      <groupId>org.apache.rocketmq</groupId>
      <artifactId>rocketmq-broker</artifactId>
      <version>${rocketmq.version}</version>
    </dependency>
  </dependencies>

  <build>
    <sourceDirectory>src</sourceDirectory>
    <resources>
      <resource>
        <directory>../java/src/logging</directory>
      </resource>
    </resources>
  </build>
</project>
