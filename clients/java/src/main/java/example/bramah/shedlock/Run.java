package example.bramah.shedlock;

import example.bramah.BramahException;
import example.bramah.Client;
import example.bramah.Contents;
import example.bramah.Hold;
import example.bramah.Transaction;
import java.lang.System.Logger.Level;
import java.time.Instant;
import java.util.Optional;
import net.javacrumbs.shedlock.core.AbstractSimpleLock;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;

/** One run of a task. It owns the task's file for as long as that has its {@code lockAtMostUntil}. */
final class Run extends AbstractSimpleLock {
    private static final System.Logger LOG = System.getLogger("bramah");

    private final Client client;
    private final String path;
    private final Hold hold;
    private final Instant reservedUntil;

    Run(Client client, String path, Hold hold, LockConfiguration task) {
        super(task);
        this.client = client;
        this.path = path;
        this.hold = hold;
        reservedUntil = task.getLockAtMostUntil();
    }

    boolean reserve(Contents due) {
        return replace(client.transaction().ifHeld(hold.sequencer()), due, reservedUntil);
    }

    @Override
    protected void doUnlock() {
        // A task that a shutdown has interrupted must not stay reserved.
        boolean wasInterrupted = Thread.interrupted();
        try {
            moveEnd(client.transaction(), lockConfiguration.getLockAtLeastUntil());
        } catch (BramahException failure) {
            LOG.log(Level.WARNING, path + " may stay locked until " + reservedUntil + ": " + failure.getMessage());
        } finally {
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
            releaseLock();
        }
    }

    @Override
    protected Optional<SimpleLock> doExtend(LockConfiguration longer) {
        Transaction change =
                isReserved() ? client.transaction() : client.transaction().ifHeld(hold.sequencer());
        if (moveEnd(change, longer.getLockAtMostUntil())) {
            return Optional.of(new Run(client, path, hold, longer));
        }
        // ShedLock allows no unlock after a refused extension.
        try {
            hold.close();
        } catch (BramahException lost) {
            LOG.log(Level.WARNING, lost.getMessage());
        }
        return Optional.empty();
    }

    /** A lost lock is an error only once the time in the file no longer excludes others. */
    void releaseLock() {
        try {
            hold.close();
        } catch (BramahException lost) {
            if (!isReserved()) {
                throw lost;
            }
        }
    }

    private boolean isReserved() {
        return reservedUntil.isAfter(ClockProvider.now());
    }

    private boolean moveEnd(Transaction change, Instant end) {
        return client.get(path)
                .filter(file -> file.text().equals(reservedUntil.toString()))
                .map(file -> replace(change, file, end))
                .orElse(false);
    }

    private boolean replace(Transaction change, Contents file, Instant end) {
        return change.ifGeneration(path, file.generation())
                .set(path, end.toString())
                .commit();
    }
}
