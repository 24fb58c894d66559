package tenure.spring.internal.container;

import java.util.ArrayDeque;
import java.util.ArrayList;
import java.util.Arrays;
import java.util.Collection;
import java.util.Collections;
import java.util.IdentityHashMap;
import java.util.List;
import java.util.Map;
import java.util.Objects;
import java.util.Optional;
import java.util.stream.Stream;
import org.springframework.kafka.listener.CommonErrorHandler;
import org.springframework.kafka.listener.ConsumerRecordRecoverer;
import tenure.spring.internal.support.PrivateField;
import tenure.spring.internal.support.Proxies;

/** Finds the objects to which an error handler or a recoverer delegates, by their type. */
final class Delegates {
  private Delegates() {}

  /** The result includes {@code root}, if it has the type. */
  static <T> List<T> find(Object root, Class<T> type) {
    var parts = new ArrayList<T>();
    var seen = Collections.newSetFromMap(new IdentityHashMap<>());
    var pending = new ArrayDeque<Object>(List.of(root));

    while (!pending.isEmpty()) {
      var next = Proxies.target(pending.remove(), Object.class);
      if (!seen.add(next)) {
        continue;
      }
      if (type.isInstance(next)) {
        parts.add(type.cast(next));
      }
      contentsOf(next).filter(Objects::nonNull).forEach(pending::add);
    }
    return parts;
  }

  /** Stops at any other object, through which the search would reach the whole application. */
  private static Stream<?> contentsOf(Object holder) {
    var isLambda = holder.getClass().isSynthetic();
    if (holder instanceof CommonErrorHandler
        || holder instanceof ConsumerRecordRecoverer
        || isLambda) {
      return PrivateField.valuesOf(holder).stream();
    }
    if (holder instanceof Object[] elements) {
      return Arrays.stream(elements);
    }

    // The collection of another library may load its elements from a server.
    if (!holder.getClass().getName().startsWith("java.util.")) {
      return Stream.empty();
    }
    if (holder instanceof Map<?, ?> map) {
      return Arrays.stream(map.values().toArray());
    }
    if (holder instanceof Collection<?> elements) {
      return Arrays.stream(elements.toArray());
    }
    return holder instanceof Optional<?> optional ? optional.stream() : Stream.empty();
  }
}
