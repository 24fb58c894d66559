package tenure.spring;

import java.util.List;
import java.util.Map;
import org.springframework.boot.context.properties.ConfigurationProperties;
import org.springframework.boot.context.properties.bind.DefaultValue;

/**
 * The properties whose names begin with {@code tenure}.
 *
 * @param service settings of every service, such as {@code lease-ttl}; {@code database=none} runs
 *     listeners without a fence
 * @param groups settings of single groups, which override those of every service
 * @param listenerGroups the groups whose {@code @KafkaListener} methods Tenure runs, or {@code *}
 * @param publishes the topics to which those methods publish exactly once
 * @param autoStartup whether services start with the application
 * @param waitForServers whether the application starts while Kafka or the coordinator is down
 * @param succession whether a service succeeds the Kafka group of its name if that exists
 * @param checks whether data sources, transaction managers and task executors are wrapped, to give
 *     each {@code @Transactional} method its own persistence context, and to detect writes outside
 *     the fence and isolation levels that would be ignored
 * @param uniformConnections confirms that listeners need nothing that the application's own data
 *     source or transaction manager prepares for a thread, such as the schema of its tenant
 */
@ConfigurationProperties(prefix = "tenure", ignoreUnknownFields = false)
public record TenureProperties(
    @DefaultValue Map<String, String> service,
    @DefaultValue Map<String, Map<String, String>> groups,
    @DefaultValue List<String> listenerGroups,
    @DefaultValue List<String> publishes,
    @DefaultValue("true") boolean autoStartup,
    boolean waitForServers,
    @DefaultValue("true") boolean succession,
    @DefaultValue("true") boolean checks,
    boolean uniformConnections) {}
