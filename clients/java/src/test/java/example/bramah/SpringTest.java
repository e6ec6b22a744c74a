package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.bramah.spring.BramahLockRegistry;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;
import org.junit.jupiter.api.Test;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

class SpringTest extends WithCell {
    static LockRegistryLeaderInitiator campaign(Client client, Consumer<String> report) {
        var initiator =
                new LockRegistryLeaderInitiator(new BramahLockRegistry(client, "/spring"), new DefaultCandidate() {
                    @Override
                    public void onGranted(Context context) {
                        report.accept("granted");
                    }

                    @Override
                    public void onRevoked(Context context) {
                        report.accept("revoked");
                    }
                });
        initiator.start();
        return initiator;
    }

    /** A candidate in a process of its own, which ends with its input. */
    static final class Candidate {
        public static void main(String[] arguments) throws IOException {
            campaign(Client.builder(arguments[0]).lease(Duration.ofSeconds(8)).build(), System.out::println);
            System.in.read();
            System.exit(0);
        }
    }

    @Test
    void springsLeaderStepsDownAfterAPauseAndLeadsAgainLater() throws Exception {
        Process paused = new ProcessBuilder(
                        "java", "-cp", System.getProperty("java.class.path"), Candidate.class.getName(), cell.address())
                .redirectError(ProcessBuilder.Redirect.DISCARD)
                .start();
        try (var reports = paused.inputReader()) {
            assertEquals("granted", reports.readLine());
            var own = new LinkedBlockingQueue<String>();
            var successor = campaign(client, own::add);
            untilWaiters(1);
            signal(paused, "STOP");
            assertEquals("granted", own.take());
            signal(paused, "CONT");
            assertEquals("revoked", reports.readLine());
            untilWaiters(1);
            assertTrue(successor.getContext().isLeader() && !reports.ready());
            successor.stop();
            assertEquals(List.of("revoked", "granted"), List.of(own.take(), reports.readLine()));
        } finally {
            paused.destroyForcibly();
        }
    }

    private static void signal(Process process, String name) throws Exception {
        assertEquals(
                0,
                new ProcessBuilder("sh", "-c", "kill -" + name + " " + process.pid())
                        .start()
                        .waitFor());
    }

    @Test
    void everyKeyHasALockOfItsOwn() {
        var registry = new BramahLockRegistry(client, "/spring");
        List<String> keys = List.of("", ".", "..", "a\tb", "ü".repeat(128), "/".repeat(86), "a/b%", "x".repeat(255));
        keys.forEach(key -> registry.obtain(key).lock());
        assertEquals(keys.size(), client.list("/spring").size());
        assertTrue(client.list("/spring").containsAll(List.of("a%2Fb%25", "x".repeat(255))));
        keys.forEach(key -> registry.obtain(key).unlock());
    }
}
