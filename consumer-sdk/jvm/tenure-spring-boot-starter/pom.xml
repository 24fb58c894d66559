<project xmlns="http://maven.apache.org/POM/4.0.0">
  <modelVersion>4.0.0</modelVersion>
  <parent>
    <groupId>tenure</groupId>
    <artifactId>tenure-parent</artifactId>
    <version>0.1.3</version>
  </parent>
  <artifactId>tenure-spring-boot-starter</artifactId>
  <description>Tenure for Spring Boot</description>
</project>
