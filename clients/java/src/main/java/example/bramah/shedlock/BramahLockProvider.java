package example.bramah.shedlock;

import example.bramah.Client;
import example.bramah.Contents;
import example.bramah.Hold;
import example.bramah.NodeName;
import java.time.Duration;
import java.time.Instant;
import java.util.Optional;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.ExtensibleLockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/**
 * Locks for ShedLock. Once a task has started, nobody else starts it before it ends or {@code lockAtMostFor} is over, even
 * if its process pauses or crashes. Like ShedLock, this assumes that the clocks of the machines agree.
 *
 * <p>A task's file has the time before which nobody may start it. A run also holds the lock of that file, which goes on
 * excluding others after that time, unless you ask for {@link #withTakeOver}.
 */
public final class BramahLockProvider implements ExtensibleLockProvider {
    private final Client client;
    private final String directory;
    private final boolean allowsTakeOver;

    /** The lock for a task is the file in this directory that has its {@link NodeName}. */
    public BramahLockProvider(Client client, String directory) {
        this(client, directory, false);
    }

    private BramahLockProvider(Client client, String directory, boolean allowsTakeOver) {
        this.client = client;
        this.directory = directory.endsWith("/") ? directory : directory + "/";
        this.allowsTakeOver = allowsTakeOver;
    }

    /** Returns a provider whose tasks others may start again after {@code lockAtMostFor}, even while they still run. */
    public BramahLockProvider withTakeOver() {
        return new BramahLockProvider(client, directory, true);
    }

    @Override
    public Optional<SimpleLock> lock(LockConfiguration task) {
        String path = directory + NodeName.of(task.getName());
        // A client that is not due must not hold the lock, because another would take that for a run.
        if (!client.get(path).map(BramahLockProvider::isDue).orElse(true)) {
            return Optional.empty();
        }
        try {
            return client.lock(path).tryAcquire(Duration.ZERO).flatMap(hold -> start(path, hold, task));
        } catch (InterruptedException stopped) {
            Thread.currentThread().interrupt();
            return Optional.empty();
        }
    }

    private static boolean isDue(Contents file) {
        String until = file.text().strip();
        return until.isEmpty() || !Instant.parse(until).isAfter(ClockProvider.now());
    }

    private Optional<SimpleLock> start(String path, Hold hold, LockConfiguration task) {
        boolean started = false;
        var run = new Run(client, path, hold, task);
        try {
            started = client.get(path)
                    .filter(BramahLockProvider::isDue)
                    .map(run::reserve)
                    .orElse(false);
            return started ? Optional.of(run) : Optional.empty();
        } finally {
            if (!started || allowsTakeOver) {
                run.releaseLock();
            }
        }
    }
}
