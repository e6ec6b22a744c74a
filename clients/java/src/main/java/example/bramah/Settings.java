package example.bramah;

import java.io.IOException;
import java.net.URI;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.Callable;
import javax.net.ssl.SSLContext;

/** What a {@link ClientBuilder} has collected. */
record Settings(
        List<String> addresses,
        boolean fixedAddresses,
        String cell,
        boolean tls,
        PemFiles files,
        SSLContext givenContext,
        Callable<String> token,
        String name,
        Duration lease,
        Duration grace,
        Duration timeout) {
    SSLContext sslContext() throws IOException, GeneralSecurityException {
        if (givenContext != null) {
            return givenContext;
        }
        return files.version().isEmpty() ? SSLContext.getDefault() : files.load();
    }

    static boolean isAddress(String text) {
        try {
            URI parsed = URI.create("http://" + text);
            return parsed.getPort() <= 65535 && text.equals(parsed.getHost() + ":" + parsed.getPort());
        } catch (IllegalArgumentException malformed) {
            return false;
        }
    }
}
