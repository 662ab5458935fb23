import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import software.amazon.event.ruler.Machine;

/** Reads lines of a pattern and its events, separated by tabs. Prints 1 or 0 for each event. */
public class Ruler {
    public static void main(String[] args) throws Exception {
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] parts = line.split("\t");
            Machine machine = Machine.builder().build();
            machine.addRule("rule", parts[0]);
            var answers = new StringBuilder();
            for (int i = 1; i < parts.length; i++) {
                answers.append(machine.rulesForJSONEvent(parts[i]).size());
            }
            System.out.println(answers);
        }
    }
}
