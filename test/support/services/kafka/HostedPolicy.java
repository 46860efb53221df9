import java.util.Map;
import java.util.Set;
import org.apache.kafka.common.errors.InvalidConfigurationException;
import org.apache.kafka.common.errors.PolicyViolationException;
import org.apache.kafka.server.policy.CreateTopicPolicy;

/** Imitates the topic rules of a hosted service, for the topics that have its name in theirs. */
public final class HostedPolicy implements CreateTopicPolicy {
    private static final long MIB = 1024 * 1024;

    private static final Set<String> CONFLUENT_CLOUD = Set.of(
        "cleanup.policy", "delete.retention.ms", "max.compaction.lag.ms", "max.message.bytes", "message.timestamp.type",
        "min.compaction.lag.ms", "min.insync.replicas", "retention.bytes", "retention.ms", "segment.bytes", "segment.ms");
    private static final Set<String> MSK_SERVERLESS = Set.of(
        "cleanup.policy", "compression.type", "max.message.bytes", "message.timestamp.type", "retention.bytes", "retention.ms");
    // Redpanda publishes no list, so this has only the settings that its documentation offers for every topic.
    private static final Set<String> REDPANDA_SERVERLESS = Set.of("cleanup.policy", "max.message.bytes", "retention.bytes", "retention.ms");

    @Override
    public void validate(RequestMetadata request) {
        String topic = request.topic();
        request.configs().forEach((name, value) -> {
            if (topic.contains("confluent-cloud")
                && (!CONFLUENT_CLOUD.contains(name) || name.equals("segment.bytes") && Long.parseLong(value) < 50 * MIB)) {
                throw new PolicyViolationException(describe(name, value));
            }
            if (topic.contains("msk-serverless") && !allowed(MSK_SERVERLESS, 8 * MIB, name, value)
                || topic.contains("redpanda-serverless") && !allowed(REDPANDA_SERVERLESS, 20 * MIB, name, value)) {
                throw new InvalidConfigurationException(describe(name, value));
            }
            if (topic.contains("limited-retention") && name.equals("retention.ms") && value.equals("-1")) {
                throw new PolicyViolationException(describe(name, value));
            }
        });
    }

    private static boolean allowed(Set<String> names, long maxMessageBytes, String name, String value) {
        return names.contains(name) && (!name.equals("max.message.bytes") || Long.parseLong(value) <= maxMessageBytes);
    }

    private static String describe(String name, String value) {
        return "this service does not allow " + name + "=" + value;
    }

    @Override
    public void configure(Map<String, ?> settings) {}

    @Override
    public void close() {}
}
