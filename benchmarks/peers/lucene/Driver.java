import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import java.io.BufferedReader;
import java.io.IOException;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import java.util.function.Predicate;
import org.apache.lucene.document.Document;
import org.apache.lucene.monitor.Monitor;
import org.apache.lucene.monitor.MonitorQuery;
import org.apache.lucene.monitor.MultiMatchingQueries;
import org.apache.lucene.monitor.QueryMatch;
import org.apache.lucene.search.Query;

/**
 * Drives Lucene Monitor with the protocol described in process.py.
 * Arguments: the workload, the presearcher's passes, and the documents in a batch.
 */
public final class Driver {
    /** How rules and events are given to Lucene. */
    interface Workload {
        Monitor monitor(int passes) throws IOException;

        Query query(String id, String rule);

        Event event(JsonParser parser) throws IOException;
    }

    /** The fields that the queries read, and a last check of each id that the Monitor finds. */
    record Event(Document document, Predicate<String> check) {}

    private static final int RULES_PER_COMMIT = 5_000; // the Monitor's own default

    private final JsonFactory json = new JsonFactory();
    private final List<List<String>> answers = new ArrayList<>();
    private final Workload workload;
    private final int passes;
    private final int batchSize;
    private List<String> events = List.of();
    private Monitor monitor;

    private Driver(Workload workload, int passes, int batchSize) {
        this.workload = workload;
        this.passes = passes;
        this.batchSize = batchSize;
    }

    public static void main(String[] args) throws IOException {
        Workload workload = switch (args[0]) {
            case "MARKETPLACE" -> new Searches();
            case "NEWS", "NEWS-BOOLEAN" -> new News();
            default -> new Phrases();
        };
        Driver driver = new Driver(workload, Integer.parseInt(args[1]), Integer.parseInt(args[2]));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        try {
            for (String line; (line = input.readLine()) != null; ) {
                String[] words = line.split(" ");
                System.out.println(driver.run(words[0], System.nanoTime() + Long.parseLong(words[1])));
            }
        } finally {
            driver.close(); // a Monitor's thread would keep the process alive
        }
    }

    private void close() throws IOException {
        if (monitor != null) {
            monitor.close();
        }
    }

    private int run(String command, long deadline) throws IOException {
        switch (command) {
            case "new" -> {
                close();
                monitor = workload.monitor(passes);
            }
            case "read" -> events = Files.readAllLines(Path.of("events"));
            case "load", "change" -> {
                return addRules(command.equals("change"), deadline);
            }
            case "batch", "single" -> {
                do {
                    matchNext(command.equals("batch") ? batchSize : 1);
                } while (answers.size() < events.size() && System.nanoTime() < deadline);
            }
            case "write" -> {
                Files.write(Path.of("answers"), answers.stream().map(ids -> String.join(" ", ids)).toList());
                answers.clear();
                events = List.of();
            }
            case "collect" -> System.gc();
            default -> throw new IllegalArgumentException("unknown command: " + command);
        }
        return answers.size();
    }

    private int addRules(boolean matchAfterEach, long deadline) throws IOException {
        int count = 0;
        List<MonitorQuery> pending = new ArrayList<>();
        try (BufferedReader rules = Files.newBufferedReader(Path.of("rules"))) {
            for (String line; System.nanoTime() < deadline && (line = rules.readLine()) != null; count++) {
                String[] parts = line.split(" ", 2);
                pending.add(new MonitorQuery(parts[0], workload.query(parts[0], parts[1])));
                if (matchAfterEach || pending.size() == RULES_PER_COMMIT) {
                    monitor.register(pending);
                    pending.clear();
                }
                if (matchAfterEach) {
                    matchNext(1);
                }
            }
        }
        if (!pending.isEmpty()) {
            monitor.register(pending);
        }
        return count;
    }

    private void matchNext(int count) throws IOException {
        Document[] batch = new Document[Math.min(count, events.size() - answers.size())];
        Event[] parsed = new Event[batch.length];
        for (int i = 0; i < batch.length; i++) {
            try (JsonParser parser = json.createParser(events.get(answers.size() + i))) {
                parsed[i] = workload.event(parser);
            }
            batch[i] = parsed[i].document();
        }
        MultiMatchingQueries<QueryMatch> found = monitor.match(batch, QueryMatch.SIMPLE_MATCHER);
        for (int i = 0; i < batch.length; i++) {
            answers.add(found.getMatches(i).stream().map(QueryMatch::getQueryId).filter(parsed[i].check()).toList());
        }
    }
}
