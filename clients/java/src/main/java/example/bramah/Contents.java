package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

/** The bytes of a file, and a number that grows with each change of them. */
public record Contents(byte[] bytes, long generation) {
    /** The bytes, read as UTF-8. */
    public String text() {
        return new String(bytes, UTF_8);
    }
}
