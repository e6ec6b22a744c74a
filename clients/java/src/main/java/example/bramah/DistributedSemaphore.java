package example.bramah;

import java.time.Duration;
import java.util.Optional;
import java.util.OptionalInt;

/**
 * Lets a number of holders in at a time, in any language and in the order in which they asked. A permit belongs to no
 * thread, and closing its {@link Hold} gives it back. Holders at the same time have the same sequencer.
 */
public final class DistributedSemaphore {
    private static final int MAX_PERMITS = 10_000;

    private final DistributedLock lock;

    DistributedSemaphore(Client client, String path, int permits) {
        if (permits < 1 || permits > MAX_PERMITS) {
            throw new IllegalArgumentException("a semaphore has 1 to " + MAX_PERMITS + " permits, not " + permits);
        }
        var mode = new DistributedLock.Mode(true, OptionalInt.of(permits));
        lock = new DistributedLock(client, path, mode, false, Duration.ZERO);
    }

    /** Waits for a permit, also through outages and expired sessions. */
    public Hold acquire() throws InterruptedException {
        return lock.acquire(Threads.NEVER).orElseThrow();
    }

    /** Waits for a permit. The result is empty after the wait. */
    public Optional<Hold> tryAcquire(Duration wait) throws InterruptedException {
        return lock.tryAcquire(wait);
    }
}
