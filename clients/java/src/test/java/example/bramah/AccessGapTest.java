package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.Test;

/** A token or a right that fails for a while is an outage for what runs in the background. */
class AccessGapTest extends WithCell {
    private String admin(String words) throws Exception {
        return cell.run(("--token-file " + folder.resolve("admin") + " " + words).split(" "));
    }

    @Test
    void anElectionAndAWatchResume() throws Exception {
        Files.writeString(folder.resolve("admin"), cell.run("token", "create", "admin", "--key-file", "token.key"));
        admin("acl init --admin admin --close");
        Path token = folder.resolve("shop");
        String grant = "acl grant shop --directory /shop --key-file token.key --out " + token;
        admin(grant);
        var leads = new AtomicBoolean();
        Election.Work work = hold -> {
            try {
                leads.set(true);
                Thread.sleep(Long.MAX_VALUE);
            } finally {
                leads.set(false);
            }
        };
        try (Client shop = cell.builder()
                        .tokenFile(token)
                        .lease(Duration.ofSeconds(5))
                        .connect();
                Watch watch = shop.watchFile("/shop/config", contents -> {})) {
            var refused = assertThrows(
                    BramahException.class, () -> shop.election("/other").run("a", work));
            assertEquals("permission_denied", refused.code());
            var running = Waiting.elsewhere(() -> {
                shop.election("/shop/leader").run("a", work);
                return null;
            });
            Waiting.until(leads::get, it -> it);

            admin("token revoke --principal shop");
            assertEquals(
                    "unauthenticated",
                    Waiting.until(watch::refusal, Optional::isPresent).get().code());
            Waiting.until(leads::get, it -> !it);
            admin(grant);
            Waiting.until(() -> leads.get() && watch.refusal().isEmpty(), it -> it);

            admin("acl revoke shop");
            Waiting.until(() -> admin("acl audit shop"), it -> it.contains("/shop/leader"));
            admin(grant);
            Waiting.until(() -> leads.get() || running.isDone(), it -> it);
            assertFalse(running.isDone());
        }
    }

    @Test
    void plainTextAtATlsPortNamesTheMissingAuthority() {
        var failure = BramahException.of(400, "this port speaks TLS only: connect to https://HOST:PORT");
        assertTrue(failure.getMessage().contains("caFile") && !failure.mayHaveBeenDone());
    }
}
