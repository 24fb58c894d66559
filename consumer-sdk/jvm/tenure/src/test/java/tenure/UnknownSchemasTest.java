package tenure;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.time.Duration;
import java.util.List;
import org.apache.kafka.common.errors.SerializationException;
import org.junit.jupiter.api.Test;

/** The failures have the messages and the frames of Confluent's deserializers. */
class UnknownSchemasTest {
  private final UnknownSchemas schemas = new UnknownSchemas();

  @Test
  void idIsTheRecordsFaultOnceItHasBeenUnknownForAMinute() {
    assertEquals("retry", outcome(0, 1, getSchemaByIdFromRegistry(7)));
    assertEquals("retry", outcome(59, 1, getSchemaByIdFromRegistry(7)));
    assertEquals("letter", outcome(60, 1, getSchemaByIdFromRegistry(7)));

    // Another record of that ID does not wait again, but another ID does.
    assertEquals("letter", outcome(60, 2, getSchemaByIdFromRegistry(7)));
    assertEquals("retry", outcome(60, 3, getSchemaByIdFromRegistry(8)));
  }

  @Test
  void outageOfTheRegistryRestartsTheMinute() {
    assertEquals("retry", outcome(0, 1, getSchemaByIdFromRegistry(7)));
    assertEquals("retry", outcome(1, 1, new SerializationException("Connection refused")));

    assertEquals("retry", outcome(500, 1, getSchemaByIdFromRegistry(7)));
    assertEquals("letter", outcome(560, 1, getSchemaByIdFromRegistry(7)));
  }

  @Test
  void schemaThatASubjectLacksIsNoFaultOfTheRecord() {
    Exception cause = new Exception("Schema not found; error code: 40403");
    Exception error = new SerializationException("Error retrieving Avro schema for id 7", cause);

    assertEquals("retry", outcome(0, 1, error));
    assertEquals("retry", outcome(600, 1, error));
  }

  private String outcome(int second, long offset, Exception error) {
    RawRecord record = new RawRecord("orders", "id", 0, offset, null, null, null, List.of());
    try {
      schemas.rejectIfExpired(error, record, Duration.ofSeconds(second).toNanos());
      return "retry";
    } catch (Reject rejected) {
      return "letter";
    }
  }

  private static Exception getSchemaByIdFromRegistry(int id) {
    Exception cause = new Exception("Schema not found; error code: 40403");
    return new SerializationException("Error retrieving Avro schema for id " + id, cause);
  }
}
