import com.fasterxml.jackson.core.JsonParser;
import java.io.IOException;
import org.apache.lucene.analysis.Analyzer;
import org.apache.lucene.analysis.custom.CustomAnalyzer;
import org.apache.lucene.index.Term;
import org.apache.lucene.monitor.Monitor;
import org.apache.lucene.monitor.MultipassTermFilteredPresearcher;
import org.apache.lucene.search.BooleanClause.Occur;
import org.apache.lucene.search.BooleanQuery;
import org.apache.lucene.search.PhraseQuery;
import org.apache.lucene.search.Query;
import org.apache.lucene.search.TermQuery;

/**
 * The searches of benchmarks/searches.py: two beginnings, or two words and their distance. For beginnings, a text
 * is analysed into those of its words, which makes each a term. That is far faster than RegexpQueryHandler.
 */
final class Pairs implements Driver.Workload {
    private static final String FIELD = "text";

    private final Phrases phrases = new Phrases();
    private final boolean areBeginnings;

    Pairs(boolean areBeginnings) {
        this.areBeginnings = areBeginnings;
    }

    @Override
    public Monitor monitor(int passes) throws IOException {
        if (!areBeginnings) {
            return phrases.monitor(passes);
        }
        Analyzer analyzer = CustomAnalyzer.builder().withTokenizer("standard").addTokenFilter("lowercase")
                .addTokenFilter("edgeNGram", "minGramSize", "3", "maxGramSize", "20").build();
        return new Monitor(analyzer, new MultipassTermFilteredPresearcher(passes));
    }

    @Override
    public Query query(String id, String rule) {
        String[] parts = rule.replaceAll("[\"*~]", " ").trim().split(" +");
        if (areBeginnings) {
            BooleanQuery.Builder query = new BooleanQuery.Builder();
            for (String part : parts) {
                query.add(new TermQuery(new Term(FIELD, part)), Occur.FILTER);
            }
            return query.build();
        }
        // With both words at one position, the slop is their distance in either order.
        return new PhraseQuery.Builder().add(new Term(FIELD, parts[0]), 0).add(new Term(FIELD, parts[1]), 0)
                .setSlop(Integer.parseInt(parts[2]) + 1).build();
    }

    @Override
    public Driver.Event event(JsonParser parser) throws IOException {
        return phrases.event(parser);
    }
}
