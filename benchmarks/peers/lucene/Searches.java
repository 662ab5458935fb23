import com.fasterxml.jackson.core.JsonParser;
import java.io.IOException;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Set;
import org.apache.lucene.analysis.Analyzer;
import org.apache.lucene.analysis.custom.CustomAnalyzer;
import org.apache.lucene.document.Document;
import org.apache.lucene.document.Field;
import org.apache.lucene.document.StringField;
import org.apache.lucene.document.TextField;
import org.apache.lucene.index.Term;
import org.apache.lucene.monitor.Monitor;
import org.apache.lucene.monitor.MultipassTermFilteredPresearcher;
import org.apache.lucene.monitor.TermFilteredPresearcher;
import org.apache.lucene.monitor.TermWeightor;
import org.apache.lucene.search.BooleanClause.Occur;
import org.apache.lucene.search.BooleanQuery;
import org.apache.lucene.search.Query;
import org.apache.lucene.search.TermQuery;
import org.apache.lucene.util.QueryBuilder;
import org.apache.lucene.util.SloppyMath;

/**
 * The workload MARKETPLACE, in the form of searches.py. Title and text share one field, so a word is one term.
 * Price and distance are checked on the Monitor's matches: its presearcher cannot use point queries, and they
 * take long to set up for each candidate.
 */
final class Searches implements Driver.Workload {
    private static final String TEXT = "text", CATEGORY = "category", STATUS = "status";
    private static final Query LIVE = new TermQuery(new Term(STATUS, "live"));
    /** The presearcher takes words first, then categories, and never the status, which all listings share. */
    private static final TermWeightor WEIGHTS = term -> switch (term.field()) {
        case TEXT -> 3;
        case CATEGORY -> 2;
        default -> 0.5;
    };
    private static final float WEIGHT_MIN = 1;

    /** A price or a radius of 0 is no limit. */
    private record Limits(int price, double lat, double lon, int km) {
        boolean allow(Map<String, Double> listing) {
            return (price == 0 || listing.get("price") <= price) && (km == 0
                    || SloppyMath.haversinMeters(lat, lon, listing.get("lat"), listing.get("lon")) <= 1_000 * km);
        }
    }

    private final Map<String, Limits> limits = new HashMap<>();
    private final Analyzer analyzer;
    private final QueryBuilder queries;

    Searches() throws IOException {
        analyzer = CustomAnalyzer.builder().withTokenizer("standard").addTokenFilter("lowercase")
                .addTokenFilter("asciiFolding").addTokenFilter("porterStem").build();
        queries = new QueryBuilder(analyzer);
    }

    @Override
    public Monitor monitor(int passes) throws IOException {
        limits.clear();
        return new Monitor(analyzer, passes == 1
                ? new TermFilteredPresearcher(WEIGHTS, List.of(), Set.of())
                : new MultipassTermFilteredPresearcher(passes, WEIGHT_MIN, WEIGHTS, List.of(), Set.of()));
    }

    @Override
    public Query query(String id, String rule) {
        String[] parts = rule.split("\\|", -1);
        BooleanQuery.Builder all = new BooleanQuery.Builder();
        for (String word : parts[0].split(" ")) {
            all.add(queries.createBooleanQuery(TEXT, word), Occur.FILTER);
        }
        if (!parts[1].isEmpty()) {
            all.add(queries.createBooleanQuery(TEXT, parts[1]), Occur.MUST_NOT);
        }
        if (!parts[3].isEmpty()) {
            all.add(anyCategory(parts[3].split(" ")), Occur.FILTER);
        }
        String[] circle = (parts[4].isEmpty() ? "0 0 0" : parts[4]).split(" ");
        limits.put(id, new Limits(parts[2].isEmpty() ? 0 : Integer.parseInt(parts[2]),
                Double.parseDouble(circle[0]), Double.parseDouble(circle[1]), Integer.parseInt(circle[2])));
        return all.add(LIVE, Occur.FILTER).build();
    }

    private static Query anyCategory(String[] names) {
        if (names.length == 1) {
            return new TermQuery(new Term(CATEGORY, names[0]));
        }
        BooleanQuery.Builder any = new BooleanQuery.Builder();
        for (String name : names) {
            any.add(new TermQuery(new Term(CATEGORY, name)), Occur.SHOULD);
        }
        return any.build();
    }

    @Override
    public Driver.Event event(JsonParser parser) throws IOException {
        Document document = new Document();
        Map<String, Double> numbers = new HashMap<>();
        parser.nextToken();
        for (String name; (name = parser.nextFieldName()) != null; ) {
            parser.nextToken();
            switch (name) {
                case "title", TEXT -> document.add(new TextField(TEXT, parser.getText(), Field.Store.NO));
                case CATEGORY, STATUS -> document.add(new StringField(name, parser.getText(), Field.Store.NO));
                default -> numbers.put(name, parser.getDoubleValue());
            }
        }
        return new Driver.Event(document, id -> limits.get(id).allow(numbers));
    }
}
