package example.bramah;

import java.util.regex.Matcher;
import java.util.regex.Pattern;

/**
 * The fencing token of one acquisition. A resource should refuse a sequencer that is lower than the highest one that it
 * has seen for the same lock. Its text is the same in all languages, such as {@code /jobs/backup#x12.3}.
 */
public record Sequencer(String path, long instance, long generation, boolean shared) implements Comparable<Sequencer> {
    private static final Pattern TEXT = Pattern.compile("(/.*)#([xs])([0-9]+)\\.([0-9]+)", Pattern.DOTALL);

    /** Reads what {@link #toString} returns. */
    public static Sequencer parse(String text) {
        Matcher parts = TEXT.matcher(text.strip());
        if (!parts.matches()) {
            throw new IllegalArgumentException("\"" + text + "\" is not a sequencer, such as /jobs/backup#x12.3");
        }
        return new Sequencer(
                parts.group(1),
                Long.parseLong(parts.group(3)),
                Long.parseLong(parts.group(4)),
                parts.group(2).equals("s"));
    }

    @Override
    public int compareTo(Sequencer other) {
        return instance != other.instance
                ? Long.compare(instance, other.instance)
                : Long.compare(generation, other.generation);
    }

    @Override
    public String toString() {
        return path + (shared ? "#s" : "#x") + instance + "." + generation;
    }
}
