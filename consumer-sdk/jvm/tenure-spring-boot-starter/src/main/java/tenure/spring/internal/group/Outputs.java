package tenure.spring.internal.group;

import java.util.Set;
import tenure.Service;

/**
 * A service under construction, and the topics to which it publishes.
 *
 * @param brokers the service's {@code bootstrap.servers}
 * @param declared the topics of listeners
 * @param all those, and the topics of error handlers
 * @param isManaged whether {@link Services} runs it, and not a drill or other code
 */
public record Outputs(
    Service service,
    Set<String> brokers,
    Set<String> declared,
    Set<String> all,
    boolean isManaged) {}
