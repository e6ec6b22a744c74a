package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.security.MessageDigest;
import java.security.NoSuchAlgorithmException;
import java.util.HexFormat;
import java.util.Set;

/** Turns any key, such as a URL, into the name of a node. */
public final class NodeName {
    private static final int MAX_BYTES = 255;
    private static final Set<String> RESERVED = Set.of("", ".", "..");

    private NodeName() {}

    /**
     * Returns the key, with {@code %25} for a percent sign and {@code %2F} for a slash. If a cell would refuse that name,
     * the result is {@code %sha256-} and the hash of the key.
     */
    public static String of(String key) {
        String name = key.replace("%", "%25").replace("/", "%2F");
        boolean isRefused = RESERVED.contains(name)
                || name.getBytes(UTF_8).length > MAX_BYTES
                || name.chars().anyMatch(Character::isISOControl);
        return isRefused ? "%sha256-" + hash(key) : name;
    }

    private static String hash(String key) {
        try {
            return HexFormat.of().formatHex(MessageDigest.getInstance("SHA-256").digest(key.getBytes(UTF_8)));
        } catch (NoSuchAlgorithmException impossible) {
            throw new AssertionError("every JDK has SHA-256", impossible);
        }
    }
}
