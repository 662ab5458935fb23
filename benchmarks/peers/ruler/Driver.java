import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.List;
import software.amazon.event.ruler.Machine;

/** Drives event-ruler with the protocol described in process.py. Options: reuse, unstructured, flat. */
public final class Driver {
    private final List<String> options;
    private final List<List<String>> answers = new ArrayList<>();
    private List<String> events = List.of();
    private Machine machine;

    private Driver(List<String> options) {
        this.options = options;
    }

    public static void main(String[] args) throws Exception {
        Driver driver = new Driver(List.of(args));
        BufferedReader input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] words = line.split(" ");
            System.out.println(driver.run(words[0], System.nanoTime() + Long.parseLong(words[1])));
        }
    }

    private int run(String command, long deadline) throws Exception {
        switch (command) {
            case "new" -> machine = Machine.builder()
                    .withAdditionalNameStateReuse(options.contains("reuse"))
                    .withStructuredMatching(!options.contains("unstructured"))
                    .build();
            case "read" -> events = Files.readAllLines(Path.of("events"));
            case "load", "change" -> {
                return addRules(command.equals("change"), deadline);
            }
            case "batch", "single" -> {
                do {
                    matchNext();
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

    private int addRules(boolean matchAfterEach, long deadline) throws Exception {
        int count = 0;
        try (BufferedReader rules = Files.newBufferedReader(Path.of("rules"))) {
            for (String line; System.nanoTime() < deadline && (line = rules.readLine()) != null; count++) {
                int space = line.indexOf(' ');
                machine.addRule(line.substring(0, space), line.substring(space + 1));
                if (matchAfterEach) {
                    matchNext();
                }
            }
        }
        return count;
    }

    @SuppressWarnings("deprecation") // rulesForEvent ignores array positions, as this project does
    private void matchNext() throws Exception {
        String event = events.get(answers.size());
        answers.add(options.contains("flat") ? machine.rulesForEvent(event) : machine.rulesForJSONEvent(event));
    }
}
