import com.fasterxml.jackson.databind.ObjectMapper;
import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import java.util.Map;
import org.apache.activemq.command.ActiveMQMessage;
import org.apache.activemq.filter.MessageEvaluationContext;
import org.apache.activemq.selector.SelectorParser;

/** Reads lines of a selector and its messages' properties, separated by tabs. Prints 1 or 0 for each message. */
public class Selector {
    @SuppressWarnings("unchecked")
    public static void main(String[] args) throws Exception {
        var json = new ObjectMapper();
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] parts = line.split("\t");
            var selector = SelectorParser.parse(parts[0]);
            var answers = new StringBuilder();
            for (int i = 1; i < parts.length; i++) {
                var message = new ActiveMQMessage();
                message.setProperties(json.readValue(parts[i], Map.class));
                var context = new MessageEvaluationContext();
                context.setMessageReference(message);
                answers.append(selector.matches(context) ? 1 : 0);
            }
            System.out.println(answers);
        }
    }
}
