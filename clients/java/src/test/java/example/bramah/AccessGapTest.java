package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Path;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicBoolean;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;
import org.junit.jupiter.api.Timeout;

/** A token or a right that fails for a while is an outage for what runs in the background. */
@Timeout(value = 240, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
class AccessGapTest {
    private TestCell cell;

    @BeforeEach
    void start() throws Exception {
        cell = TestCell.startClosed();
    }

    @AfterEach
    void stop() {
        cell.close();
    }

    @Test
    void theVariablesOfTheCommandLineAdmitAClient() throws Exception {
        Path token = cell.grant("shop", "--directory", "/shop");
        var variables =
                Map.of("BRAMAH_ADDRESSES", cell.address(), "BRAMAH_TOKEN_FILE", token.toString(), "BRAMAH_CA_FILE", "");
        try (Client shop = ClientBuilder.of(variables).timeout(Waiting.PATIENCE).connect()) {
            assertTrue(shop.election("/shop/leader").leader().isEmpty());
        }
        var anonymous =
                ClientBuilder.of(Map.of("BRAMAH_ADDRESSES", cell.address())).timeout(Waiting.PATIENCE);
        assertEquals("unauthenticated", WithCell.codeOf(anonymous::connect));
    }

    @Test
    void anElectionAndAWatchResume() throws Exception {
        Path token = cell.grant("shop", "--directory", "/shop");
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

            cell.expireToken("shop");
            assertEquals(
                    "unauthenticated",
                    Waiting.until(watch::refusal, Optional::isPresent).get().code());
            Waiting.until(leads::get, it -> !it);
            cell.grant("shop", "--directory", "/shop");
            Waiting.until(() -> leads.get() && watch.refusal().isEmpty(), it -> it);

            cell.run("acl", "revoke", "shop");
            Waiting.until(() -> cell.run("acl", "audit", "shop"), it -> it.contains("/shop/leader"));
            cell.grant("shop", "--directory", "/shop");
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
