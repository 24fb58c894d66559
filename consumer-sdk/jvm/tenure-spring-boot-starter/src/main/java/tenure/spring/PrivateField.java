package tenure.spring;

import java.lang.reflect.Field;
import java.util.Objects;
import java.util.Optional;
import org.jspecify.annotations.Nullable;
import org.springframework.util.ReflectionUtils;

/** A field of Spring Kafka or of Kafka's client that has no accessor. */
record PrivateField(Field field) {
  /** Throws {@link IllegalArgumentException} if this version of the library lacks the field. */
  static PrivateField of(Class<?> owner, String name, Class<?> type) {
    return find(owner, name, type)
        .orElseThrow(
            () ->
                new IllegalArgumentException(
                    "Tenure does not support this version of "
                        + owner.getName()
                        + ", which has no field "
                        + name
                        + " of type "
                        + type.getSimpleName()
                        + "; upgrade Tenure, or remove the group from tenure.listener-groups"));
  }

  static Optional<PrivateField> find(Class<?> owner, String name, Class<?> type) {
    var found =
        Optional.ofNullable(ReflectionUtils.findField(owner, name))
            .filter(field -> type.isAssignableFrom(field.getType()));
    found.ifPresent(ReflectionUtils::makeAccessible);
    return found.map(PrivateField::new);
  }

  @Nullable Object get(Object owner) {
    return ReflectionUtils.getField(field, owner);
  }

  Object require(Object owner) {
    return Objects.requireNonNull(get(owner), field.getName());
  }

  void set(Object owner, Object value) {
    ReflectionUtils.setField(field, owner, value);
  }
}
