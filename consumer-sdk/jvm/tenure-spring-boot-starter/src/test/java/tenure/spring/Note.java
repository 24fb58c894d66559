package tenure.spring;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.Id;
import java.util.UUID;

/** Its ID is not from the database, so Hibernate inserts it only when it flushes. */
@Entity
class Note {
  @Id @GeneratedValue UUID id;
  String text;

  Note() {}

  Note(String text) {
    this.text = text;
  }
}
