package example.bramah;

import java.util.Set;
import java.util.concurrent.ConcurrentHashMap;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.locks.LockSupport;
import java.util.function.BooleanSupplier;

/**
 * Lets the application's threads wait for state that a monitor guards. They wait outside the monitor, because on Java 21
 * a virtual thread in {@link Object#wait} occupies one of only 256 carriers.
 */
final class Signal {
    private final Object monitor;
    private final Set<Thread> waiters = ConcurrentHashMap.newKeySet();

    Signal(Object monitor) {
        this.monitor = monitor;
    }

    /** Returns whether the condition became true before the deadline. The caller must not hold the monitor. */
    boolean await(BooleanSupplier condition, double deadline) throws InterruptedException {
        waiters.add(Thread.currentThread());
        try {
            while (!holds(condition)) {
                if (Threads.now() >= deadline) {
                    return false;
                } else if (Thread.interrupted()) {
                    throw new InterruptedException();
                }
                LockSupport.parkNanos(this, TimeUnit.MILLISECONDS.toNanos(Threads.left(deadline)));
            }
            return true;
        } finally {
            waiters.remove(Thread.currentThread());
        }
    }

    private boolean holds(BooleanSupplier condition) {
        synchronized (monitor) {
            return condition.getAsBoolean();
        }
    }

    /** Makes all waiters check their conditions again. */
    void wake() {
        waiters.forEach(LockSupport::unpark);
    }
}
