import com.fasterxml.jackson.core.JsonFactory;
import com.fasterxml.jackson.core.JsonParser;
import com.fasterxml.jackson.core.JsonToken;
import java.io.IOException;
import java.io.UncheckedIOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.lucene.document.Document;
import org.apache.lucene.document.Field;
import org.apache.lucene.document.TextField;
import org.apache.lucene.index.Term;
import org.apache.lucene.monitor.Monitor;
import org.apache.lucene.monitor.MultipassTermFilteredPresearcher;
import org.apache.lucene.monitor.TermFilteredPresearcher;
import org.apache.lucene.monitor.TermWeightor;
import org.apache.lucene.queries.intervals.IntervalQuery;
import org.apache.lucene.queries.intervals.Intervals;
import org.apache.lucene.queries.intervals.IntervalsSource;
import org.apache.lucene.search.BooleanClause;
import org.apache.lucene.search.BooleanClause.Occur;
import org.apache.lucene.search.BooleanQuery;
import org.apache.lucene.search.PhraseQuery;
import org.apache.lucene.search.Query;
import org.apache.lucene.search.TermQuery;

/**
 * The workloads NEWS and NEWS-BOOLEAN. A rule is a tree from news.py: ["and", ...], ["or", ...], ["not", child]
 * within an "and", or ["words", distance, "phrase|phrase", ...]. Title and text share one field.
 */
final class News implements Driver.Workload {
    private static final String FIELD = "text";

    private final JsonFactory json = new JsonFactory();
    private final NewsAnalyzer analyzer = new NewsAnalyzer();

    /** The presearcher prefers the terms that are rarest in the articles of the rehearsal. */
    @Override
    public Monitor monitor(int passes) throws IOException {
        Map<String, Integer> counts = new HashMap<>();
        Path sample = Path.of("events");
        if (Files.exists(sample)) {
            analyzer.terms(FIELD, Files.readString(sample)).forEach(term -> counts.merge(term, 1, Integer::sum));
        }
        TermWeightor weights = term -> 1 + 1.0 / (1 + counts.getOrDefault(term.text(), 0));
        return new Monitor(analyzer, passes == 1
                ? new TermFilteredPresearcher(weights, List.of(), Set.of())
                : new MultipassTermFilteredPresearcher(passes, 0, weights, List.of(), Set.of()));
    }

    @Override
    public Query query(String id, String rule) {
        try (JsonParser parser = json.createParser(rule)) {
            parser.nextToken();
            return clause(parser, Occur.FILTER).getQuery();
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private BooleanClause clause(JsonParser parser, Occur occur) throws IOException {
        String kind = parser.nextTextValue();
        if (kind.equals("words")) {
            return new BooleanClause(words(parser), occur);
        }
        boolean isExclusion = kind.equals("not");
        if (isExclusion && occur != Occur.FILTER) {
            throw new IllegalArgumentException("an exclusion must be part of a conjunction");
        }
        BooleanQuery.Builder query = new BooleanQuery.Builder();
        while (parser.nextToken() == JsonToken.START_ARRAY) {
            query.add(clause(parser, kind.equals("and") ? Occur.FILTER : Occur.SHOULD));
        }
        return new BooleanClause(query.build(), isExclusion ? Occur.MUST_NOT : occur);
    }

    private Query words(JsonParser parser) throws IOException {
        int distance = parser.nextIntValue(0);
        List<String> parts = new ArrayList<>();
        for (String part; (part = parser.nextTextValue()) != null; ) {
            parts.add(part);
        }
        if (parts.size() == 1 && !parts.get(0).contains("|")) {
            String[] terms = analyzer.queryTerms(parts.get(0)).toArray(String[]::new);
            return terms.length == 1 ? new TermQuery(new Term(FIELD, terms[0])) : new PhraseQuery(FIELD, terms);
        }
        IntervalsSource[] near = new IntervalsSource[parts.size()];
        for (int i = 0; i < near.length; i++) {
            List<IntervalsSource> phrases = new ArrayList<>();
            for (String phrase : parts.get(i).split("\\|")) {
                phrases.add(Intervals.phrase(analyzer.queryTerms(phrase).toArray(String[]::new)));
            }
            near[i] = Intervals.or(false, phrases); // rewriting would multiply out the alternatives
        }
        return new IntervalQuery(FIELD, Intervals.maxgaps(distance, Intervals.unordered(near)));
    }

    @Override
    public Driver.Event event(JsonParser parser) throws IOException {
        Document document = new Document();
        parser.nextToken();
        while (parser.nextFieldName() != null) {
            document.add(new TextField(FIELD, parser.nextTextValue(), Field.Store.NO));
        }
        return new Driver.Event(document, id -> true);
    }
}
