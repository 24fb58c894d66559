package tenure.spring;

import jakarta.persistence.Entity;
import jakarta.persistence.GeneratedValue;
import jakarta.persistence.GenerationType;
import jakarta.persistence.Id;

/** Hibernate reserves its ID on another connection. */
@Entity
class Ticket {
  @Id
  @GeneratedValue(strategy = GenerationType.TABLE)
  Long id;
}
