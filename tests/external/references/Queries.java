import java.io.BufferedReader;
import java.io.InputStreamReader;
import java.nio.charset.StandardCharsets;
import org.apache.lucene.analysis.standard.StandardAnalyzer;
import org.apache.lucene.index.memory.MemoryIndex;
import org.apache.lucene.queryparser.classic.MultiFieldQueryParser;
import org.apache.lucene.queryparser.classic.ParseException;
import org.apache.lucene.search.Query;

/** Reads lines of a query, then a title and a text per document, with tabs. Writes a digit each, or "error". */
public class Queries {
    public static void main(String[] args) throws Exception {
        var analyzer = new StandardAnalyzer();
        var parser = new MultiFieldQueryParser(new String[] {"title", "text"}, analyzer);
        parser.setDefaultOperator(MultiFieldQueryParser.AND_OPERATOR);
        parser.setSplitOnWhitespace(true); // each word may be in another field
        var input = new BufferedReader(new InputStreamReader(System.in, StandardCharsets.UTF_8));
        for (String line; (line = input.readLine()) != null; ) {
            String[] parts = line.split("\t", -1);
            var answers = new StringBuilder();
            try {
                Query query = parser.parse(parts[0]);
                for (int at = 1; at < parts.length; at += 2) {
                    var index = new MemoryIndex();
                    index.addField("title", parts[at], analyzer);
                    index.addField("text", parts[at + 1], analyzer);
                    answers.append(index.createSearcher().count(query));
                }
            } catch (ParseException error) {
                answers.append("error");
            }
            System.out.println(answers);
        }
    }
}
