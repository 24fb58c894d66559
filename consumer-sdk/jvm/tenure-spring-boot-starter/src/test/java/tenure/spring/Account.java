package tenure.spring;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;

/** A row that several records update. */
@Entity
class Account {
  @Id int id;
  int balance;
}
