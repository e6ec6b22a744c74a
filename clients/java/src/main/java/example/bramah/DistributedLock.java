package example.bramah;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Map;
import java.util.Optional;
import java.util.OptionalInt;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicBoolean;
import java.util.concurrent.locks.Condition;
import java.util.concurrent.locks.Lock;

/**
 * A fair, reentrant lock that excludes other threads and other processes, in any language. All objects of one client
 * for one path are the same lock. A wait goes on through outages and expired sessions.
 *
 * <p>Unlike a local lock, it can be lost. Ask {@link #hold} during long work. Locking it again and the last
 * {@link #unlock} throw a {@link BramahException} with the code {@code lock_lost} while it cannot be trusted.
 */
public final class DistributedLock implements Lock {
    /** Even the shortest wait gives the cell this long to answer, so that it outlasts an election. */
    private static final double SHORTEST_CALL = 2000;

    record Entry(Hold hold, int count) {}

    /** Who may hold the lock together. Only a semaphore has a number of permits. */
    record Mode(boolean shared, OptionalInt permits) {
        static final Mode EXCLUSIVE = new Mode(false, OptionalInt.empty());
        static final Mode SHARED = new Mode(true, OptionalInt.empty());
    }

    /** What an interrupt does to a thread that is in the queue. */
    private enum OnInterrupt {
        LEAVE,
        STAY
    }

    private final Client client;
    private final String path;
    private final Mode mode;
    private final boolean ephemeral;
    private final Duration lockDelay;
    private volatile boolean wasAdmitted;

    DistributedLock(Client client, String path, Mode mode, boolean ephemeral, Duration lockDelay) {
        this.client = client;
        this.path = path;
        this.mode = mode;
        this.ephemeral = ephemeral;
        this.lockDelay = lockDelay;
    }

    /** Returns the same lock, whose new file and directories go when nobody uses them. Use it for many names. */
    public DistributedLock ephemeral() {
        return new DistributedLock(client, path, mode, true, lockDelay);
    }

    /**
     * Returns the same lock in shared mode, whose holders exclude only exclusive ones. A thread that holds it in this mode
     * gets an {@link IllegalMonitorStateException} for the exclusive mode, because it would wait for itself.
     */
    public DistributedLock shared() {
        return new DistributedLock(client, path, Mode.SHARED, ephemeral, lockDelay);
    }

    /** Returns the same lock, which nobody gets for this time, up to 60 s, if the session expires while holding it. */
    public DistributedLock withLockDelay(Duration delay) {
        return new DistributedLock(client, path, mode, ephemeral, delay);
    }

    @Override
    public void lock() {
        Threads.uninterruptibly(() -> enter(Threads.NEVER, OnInterrupt.STAY));
    }

    @Override
    public void lockInterruptibly() throws InterruptedException {
        enter(Threads.NEVER, OnInterrupt.LEAVE);
    }

    /** Returns false if somebody else has the lock, and throws a {@link BramahException} if the cell cannot tell. */
    @Override
    public boolean tryLock() {
        var acquired = new AtomicBoolean();
        Threads.uninterruptibly(() -> acquired.set(enter(Threads.now(), OnInterrupt.STAY)));
        return acquired.get();
    }

    /** Returns false after this time in the queue, and throws a {@link BramahException} if it cannot join that. */
    @Override
    public boolean tryLock(long time, TimeUnit unit) throws InterruptedException {
        return enter(Threads.now() + unit.toMillis(time), OnInterrupt.LEAVE);
    }

    @Override
    public void unlock() {
        Hold hold = hold();
        if (client.entries.get().compute(path, (same, it) -> it.count > 1 ? new Entry(hold, it.count - 1) : null)
                == null) {
            hold.close();
        }
    }

    /** Not supported. */
    @Override
    public Condition newCondition() {
        throw new UnsupportedOperationException("a distributed lock has no conditions");
    }

    /** The acquisition of the calling thread, which has the sequencer and says whether the lock can be trusted. */
    public Hold hold() {
        Entry entry = client.entries.get().get(path);
        if (entry == null) {
            throw new IllegalMonitorStateException("this thread has not locked " + path);
        }
        return entry.hold;
    }

    /** Acquires the lock for no particular thread, and so without reentrancy. The result is empty after the wait. */
    public Optional<Hold> tryAcquire(Duration wait) throws InterruptedException {
        return acquire(Threads.after(wait));
    }

    private boolean enter(double deadline, OnInterrupt onInterrupt) throws InterruptedException {
        if (Thread.interrupted()) {
            throw new InterruptedException();
        }
        Map<String, Entry> entries = client.entries.get();
        Entry outer = entries.get(path);
        if (outer != null) {
            if (!mode.shared && outer.hold.sequencer().shared()) {
                throw new IllegalMonitorStateException(
                        "this thread holds " + path + " in shared mode; unlock it first");
            }
            outer.hold.check();
            entries.put(path, new Entry(outer.hold, outer.count + 1));
            return true;
        }
        acquire(deadline, onInterrupt).ifPresent(hold -> {
            hold.thread = Thread.currentThread();
            entries.put(path, new Entry(hold, 1));
        });
        return entries.containsKey(path);
    }

    /** Whether the cell has ever granted or queued a request of this object. */
    boolean wasAdmitted() {
        return wasAdmitted;
    }

    Optional<Hold> acquire(double deadline) throws InterruptedException {
        return acquire(deadline, OnInterrupt.LEAVE);
    }

    private Optional<Hold> acquire(double deadline, OnInterrupt onInterrupt) throws InterruptedException {
        double callsEnd = Math.max(deadline, Threads.now() + SHORTEST_CALL);
        for (int failures = 0; ; Threads.backOff(failures++)) {
            try {
                Optional<Hold> hold = attempt(deadline, Math.min(callsEnd, client.deadline()), onInterrupt);
                if (hold.isPresent() || Threads.now() >= deadline) {
                    return hold;
                }
            } catch (BramahException failure) {
                boolean passes =
                        failure.isTemporary() || failure.is("session_expired", "lock_not_held", "node_deleted");
                if (!passes || Threads.now() >= callsEnd) {
                    throw failure;
                }
                Threads.LOG.log(Level.WARNING, "still waiting for the lock " + path + ": " + failure.getMessage());
            }
        }
    }

    private Optional<Hold> attempt(double deadline, double callEnd, OnInterrupt onInterrupt)
            throws InterruptedException {
        var request = new Request("POST", "locks", path)
                .with("keep_place", Threads.now() < deadline)
                .with("ephemeral", ephemeral)
                .with("lock_delay_ms", lockDelay.toMillis())
                .with("shared", mode.shared);
        mode.permits.ifPresent(permits -> request.with("permits", permits));
        Session session = client.sessions.await(callEnd);
        Hold hold = session.newHold(path, request);
        session.own(request).with("owner", hold.owner);
        var isHeld = new AtomicBoolean();
        try {
            Optional<String> answer = ask(session, request, callEnd);
            if (answer.isPresent()) {
                wasAdmitted = true;
                double waitEnd = answer.get().isEmpty() ? deadline : Math.max(deadline, callEnd);
                Threads.Job wait = () -> isHeld.set(hold.awaitGrant(answer.get(), waitEnd));
                switch (onInterrupt) {
                    case LEAVE -> wait.run();
                    case STAY -> Threads.uninterruptibly(wait);
                }
            }
        } finally {
            if (!isHeld.get()) {
                hold.abandon();
            }
        }
        return isHeld.get() ? Optional.of(hold) : Optional.empty();
    }

    /** Returns the sequencer, which is empty for a place in the queue, or nothing after a refusal. */
    private static Optional<String> ask(Session session, Request request, double deadline) throws InterruptedException {
        try {
            Json granted = Replicas.json(session.replicas.callInTurn(request, deadline));
            return Optional.of(granted.get("sequencer").text());
        } catch (BramahException failure) {
            if (!failure.is("lock_held")) {
                session.askSoon();
                throw failure;
            } else if (failure.reason.equals("lock_withheld")) {
                Threads.LOG.log(Level.WARNING, failure.getMessage());
            }
            // With this code, "may have been done" means that it is in the queue.
            return failure.mayHaveBeenDone() ? Optional.of("") : Optional.empty();
        }
    }
}
