import java.util.List;
import org.opensearch.analysis.common.CommonAnalysisPlugin;
import org.opensearch.common.settings.Settings;
import org.opensearch.env.Environment;
import org.opensearch.node.Node;
import org.opensearch.percolator.PercolatorPlugin;
import org.opensearch.transport.Netty4Plugin;

/** An OpenSearch node with HTTP, the percolator and stemmers. Each argument is a setting, NAME=VALUE. */
public final class Driver extends Node {
    private Driver(Settings settings) {
        super(
            new Environment(settings, null),
            List.of(Netty4Plugin.class, PercolatorPlugin.class, CommonAnalysisPlugin.class),
            true);
    }

    public static void main(String[] arguments) throws Exception {
        Settings.Builder settings = Settings.builder();
        for (String argument : arguments) {
            String[] parts = argument.split("=", 2);
            settings.put(parts[0], parts[1]);
        }
        new Driver(settings.build()).start();
        Thread.currentThread().join(); // the node's own threads are daemons
    }
}
