import java.io.IOException;
import java.util.ArrayList;
import java.util.HashSet;
import java.util.List;
import java.util.Set;
import org.apache.lucene.analysis.Analyzer;
import org.apache.lucene.analysis.CharArrayMap;
import org.apache.lucene.analysis.LowerCaseFilter;
import org.apache.lucene.analysis.TokenFilter;
import org.apache.lucene.analysis.TokenStream;
import org.apache.lucene.analysis.Tokenizer;
import org.apache.lucene.analysis.miscellaneous.ASCIIFoldingFilter;
import org.apache.lucene.analysis.standard.StandardTokenizer;
import org.apache.lucene.analysis.tokenattributes.CharTermAttribute;
import org.apache.lucene.analysis.tokenattributes.PositionIncrementAttribute;
import org.tartarus.snowball.ext.EnglishStemmer;

/**
 * Turns a word into its stem and, at the same position, each query prefix that the unstemmed word has. A prefix
 * is thus a plain term, which the presearcher can use. Like Engine, it analyses each distinct word only once.
 */
final class NewsAnalyzer extends Analyzer {
    private static final String UNSTEMMED = "unstemmed";

    private final EnglishStemmer stemmer = new EnglishStemmer();
    private final Set<String> prefixes = new HashSet<>();
    private final CharArrayMap<List<String>> known = new CharArrayMap<>(1_024, false);

    NewsAnalyzer() {
        super(PER_FIELD_REUSE_STRATEGY);
    }

    /** Returns the terms of a query's phrase, and registers its prefixes. */
    List<String> queryTerms(String phrase) throws IOException {
        List<String> terms = new ArrayList<>();
        for (String piece : phrase.replace('_', ' ').split("(?<=\\*)")) {
            List<String> words = terms(UNSTEMMED, piece);
            words.forEach(word -> terms.add(stem(word)));
            if (piece.endsWith("*")) {
                String prefix = words.get(words.size() - 1);
                terms.set(terms.size() - 1, prefix + "*");
                if (prefixes.add(prefix)) {
                    known.clear();
                }
            }
        }
        return terms;
    }

    List<String> terms(String field, String text) throws IOException {
        List<String> terms = new ArrayList<>();
        try (TokenStream stream = tokenStream(field, text)) {
            CharTermAttribute term = stream.addAttribute(CharTermAttribute.class);
            for (stream.reset(); stream.incrementToken(); ) {
                terms.add(term.toString());
            }
            stream.end();
        }
        return terms;
    }

    @Override
    public int getPositionIncrementGap(String field) {
        return 1_000; // no phrase or proximity reaches from the title into the text
    }

    @Override
    protected TokenStreamComponents createComponents(String field) {
        Tokenizer source = new StandardTokenizer();
        TokenStream words = new ASCIIFoldingFilter(new LowerCaseFilter(source));
        return new TokenStreamComponents(source, field.equals(UNSTEMMED) ? words : new StemsAndPrefixes(words));
    }

    private String stem(String word) {
        stemmer.setCurrent(word);
        stemmer.stem();
        return stemmer.getCurrent();
    }

    private List<String> analyse(String word) {
        List<String> terms = new ArrayList<>(List.of(stem(word)));
        for (int length = 1; length <= word.length(); length++) {
            if (prefixes.contains(word.substring(0, length))) {
                terms.add(word.substring(0, length) + "*");
            }
        }
        known.put(word, terms);
        return terms;
    }

    private final class StemsAndPrefixes extends TokenFilter {
        private final CharTermAttribute term = addAttribute(CharTermAttribute.class);
        private final PositionIncrementAttribute increment = addAttribute(PositionIncrementAttribute.class);
        private List<String> terms = List.of();
        private int next;

        StemsAndPrefixes(TokenStream input) {
            super(input);
        }

        @Override
        public boolean incrementToken() throws IOException {
            if (next < terms.size()) {
                increment.setPositionIncrement(0);
            } else if (input.incrementToken()) {
                List<String> found = known.get(term.buffer(), 0, term.length());
                terms = found != null ? found : analyse(term.toString());
                next = 0;
            } else {
                return false;
            }
            term.setEmpty().append(terms.get(next++));
            return true;
        }

        @Override
        public void reset() throws IOException {
            super.reset();
            terms = List.of();
        }
    }
}
