package example.bramah.shedlock;

import example.bramah.Client;
import example.bramah.Hold;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * Locks for ShedLock. A lock lasts as long as its task and its process, so {@code lockAtMostFor} has no effect. The
 * lock's file has the end of {@code lockAtLeastFor}, which therefore also holds after a crash.
 */
public final class BramahLockProvider implements ExtensibleLockProvider {
    private final Client client;
    private final String directory;

    /** The lock for a task is the file {@code directory/name}, with {@code %25} for a percent sign and {@code %2F} for a slash. */
    public BramahLockProvider(Client client, String directory) {
        this.client = client;
        this.directory = directory.endsWith("/") ? directory : directory + "/";
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration task) {
        String path = directory + task.getName().replace("%", "%25").replace("/", "%2F");
        try {
            // A client that is not due must not hold the lock, because another would take that for a run.
            Optional<Hold> hold = isDue(path) ? client.lock(path).tryAcquire(Duration.ZERO) : Optional.empty();
            return hold.filter(it -> start(path, it, task)).map(it -> new Running(path, it));
        } catch (InterruptedException stopped) {
            Thread.currentThread().interrupt();
            return Optional.empty();
        }
    }

    private boolean isDue(String path) {
        String until = client.get(path).map(it -> it.text().strip()).orElse("");
        return until.isEmpty() || !Instant.parse(until).isAfter(ClockProvider.now());
    }

    private boolean start(String path, Hold hold, LockConfiguration task) {
        boolean started = false;
        try {
            started = isDue(path) && reserve(path, hold, task.getLockAtLeastUntil());
            return started;
        } finally {
            if (!started) {
                hold.close();
            }
        }
    }

    private boolean reserve(String path, Hold hold, Instant until) {
        return client.transaction()
                .ifHeld(hold.sequencer())
                .set(path, until.toString())
                .commit();
    }

    private final class Running implements SimpleLock {
        private final String path;
        private final Hold hold;

        Running(String path, Hold hold) {
            this.path = path;
            this.hold = hold;
        }

        @Override
        public void unlock() {
            hold.close();
        }

        @Override
        public Optional<SimpleLock> extend(Duration atMost, Duration atLeast) {
            return reserve(path, hold, ClockProvider.now().plus(atLeast)) ? Optional.of(this) : Optional.empty();
        }
    }
}
