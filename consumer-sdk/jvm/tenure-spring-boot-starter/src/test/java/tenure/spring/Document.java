package tenure.spring;

import jakarta.persistence.Entity;
import jakarta.persistence.Id;
import jakarta.persistence.PreUpdate;
import jakarta.persistence.Version;
import org.hibernate.annotations.TenantId;

/** A row whose tenant and editor come from the thread. */
@Entity
class Document {
  @Id int id;
  @TenantId String tenant;
  @Version int version;
  String status = "new";
  String editor;

  Document() {}

  Document(int id) {
    this.id = id;
  }

  @PreUpdate
  void noteEditor() {
    editor = Tenants.current();
  }
}
