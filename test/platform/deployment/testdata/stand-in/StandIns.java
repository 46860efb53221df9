import com.github.dockerjava.api.command.CreateContainerCmd;
import com.github.dockerjava.api.model.Bind;
import java.util.ArrayList;
import java.util.List;
import org.testcontainers.core.CreateContainerCmdModifier;

/** Does for Testcontainers what compose.yml does for Compose: it gives the servers' stand-ins their programs. */
public class StandIns implements CreateContainerCmdModifier {
  @Override
  public CreateContainerCmd modify(CreateContainerCmd container) {
    var env = new ArrayList<>(List.of(container.getEnv()));
    if (container.getImage().startsWith("postgres:")) {
      container.withEntrypoint("/stand-in/postgres");
      env.add("PATH=" + System.getenv("STAND_IN_POSTGRES") + ":/usr/bin");
    } else if (container.getImage().startsWith("apache/kafka:")) {
      env.add("STAND_IN_JAVA=" + System.getenv("STAND_IN_JAVA"));
      env.add("STAND_IN_KAFKA=" + System.getenv("STAND_IN_KAFKA"));
      env.add("JAVA_TOOL_OPTIONS=-Dlog4j2.level=INFO"); // Testcontainers waits for a line of the log
    } else {
      return container;
    }
    var cache = System.getenv("STAND_IN_CACHE");
    container.getHostConfig().withBinds(Bind.parse("/usr:/usr:ro"), Bind.parse(cache + ":" + cache + ":ro"));
    return container.withEnv(env);
  }
}
