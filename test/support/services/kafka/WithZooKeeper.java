import java.io.File;
import java.net.InetSocketAddress;
import java.util.List;
import org.apache.zookeeper.server.ServerCnxnFactory;
import org.apache.zookeeper.server.ZooKeeperServer;

/**
 * Runs ZooKeeper and a broker in one process, so that ctl stops, kills and freezes them together, like a KRaft broker
 * and its controller. The arguments are ZooKeeper's directory and port, and the broker's properties file.
 */
public final class WithZooKeeper {
    private static final int TICK_MILLIS = 10_000; // a session can last for 20 ticks
    private static final int MAX_CONNECTIONS = 10;

    public static void main(String[] args) throws Exception {
        File directory = new File(args[0]);
        InetSocketAddress address = new InetSocketAddress("127.0.0.1", Integer.parseInt(args[1]));
        ZooKeeperServer server = new ZooKeeperServer(directory, directory, TICK_MILLIS);
        ServerCnxnFactory.createFactory(address, MAX_CONNECTIONS).startup(server);
        // A killed broker cannot register again while its old session exists.
        for (long session : List.copyOf(server.getZKDatabase().getSessions())) {
            server.closeSession(session);
        }
        kafka.Kafka.main(new String[] {args[2]});
    }
}
