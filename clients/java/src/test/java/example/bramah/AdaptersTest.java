package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.bramah.shedlock.BramahLockProvider;
import example.bramah.spring.BramahLockRegistry;
import java.io.IOException;
import java.time.Duration;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.function.Consumer;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.Test;
import org.springframework.integration.leader.Context;
import org.springframework.integration.leader.DefaultCandidate;
import org.springframework.integration.support.leader.LockRegistryLeaderInitiator;

class AdaptersTest extends WithCell {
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
                        "java", "-cp", System.getProperty("java.class.path"), Candidate.class.getName(), cell.address)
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

    private static Optional<SimpleLock> schedule(Client client, Duration atLeast) throws Exception {
        return answered(() -> new BramahLockProvider(client, "/tasks")
                .lock(new LockConfiguration(ClockProvider.now(), "report", atLeast, atLeast)));
    }

    @Test
    void shedLocksTaskRunsAloneAndItsMinimumOutlastsItsClient() throws Exception {
        SimpleLock running = TestCell.until(() -> schedule(other, Duration.ZERO), Optional::isPresent)
                .get();
        assertTrue(schedule(client, Duration.ZERO).isEmpty());
        running.unlock();
        TestCell.until(() -> schedule(client, Duration.ofHours(1)), Optional::isPresent)
                .get()
                .unlock();
        client.close();
        assertTrue(schedule(other, Duration.ZERO).isEmpty());
    }
}
