import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import org.apache.lucene.analysis.Analyzer;
import org.apache.lucene.analysis.standard.StandardAnalyzer;
import org.apache.lucene.document.Document;
import org.apache.lucene.document.Field;
import org.apache.lucene.document.TextField;
import org.apache.lucene.monitor.Monitor;
import org.apache.lucene.monitor.MultipassTermFilteredPresearcher;
import org.apache.lucene.monitor.TermFilteredPresearcher;
import org.apache.lucene.search.Query;
import org.apache.lucene.util.QueryBuilder;

/** The workload WORDS: a rule is a phrase in the field "text". */
final class Phrases implements Driver.Workload {
    private static final String FIELD = "text";

    private final Analyzer analyzer = new StandardAnalyzer(); // lower case, no stop words
    private final QueryBuilder queries = new QueryBuilder(analyzer);

    @Override
    public Monitor monitor(int passes) throws IOException {
        return new Monitor(analyzer,
                passes == 1 ? new TermFilteredPresearcher() : new MultipassTermFilteredPresearcher(passes));
    }

    @Override
    public Query query(String id, String rule) {
        return queries.createPhraseQuery(FIELD, rule);
    }

    @Override
    public Driver.Event event(JsonParser parser) throws IOException {
        Document document = new Document();
        for (JsonToken token; (token = parser.nextToken()) != null; ) {
            if (token == JsonToken.VALUE_STRING && FIELD.equals(parser.currentName())) {
                document.add(new TextField(FIELD, parser.getText(), Field.Store.NO));
            }
        }
        return new Driver.Event(document, id -> true);
    }
}
