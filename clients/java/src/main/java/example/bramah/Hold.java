package example.bramah;

import java.time.Duration;

/**
 * One acquisition of a lock. Any thread may use it. While the session lasts, nobody else gets the lock before this is
 * closed; if the lock is taken away, the cell waits up to a minute for that.
 */
public final class Hold implements AutoCloseable {
    private final Session session;
    private final String path;
    final String owner;
    private final Request request;
    private final Signal changed;
    /** The thread that has locked a {@link DistributedLock}. The work under any other hold may run anywhere. */
    volatile Thread thread;
    /** The cell has said that it holds the lock, or waits for it. */
    boolean isPlaced;

    boolean wasTakenAway;
    volatile boolean wasInDoubt;
    private String sequencer = "";
    private boolean isClosed;

    Hold(Session session, String path, String owner, Request request) {
        this.session = session;
        this.path = path;
        this.owner = owner;
        this.request = request;
        changed = new Signal(session);
    }

    /** For the thread that closes the client. */
    boolean hasNoWork() {
        return thread != null && (thread == Thread.currentThread() || !thread.isAlive());
    }

    /** An empty sequencer means that it waits, which never undoes a grant. */
    void granted(String granted) {
        isPlaced = true;
        sequencer = sequencer.isEmpty() ? granted : sequencer;
    }

    /** Returns whether the lock is held. Otherwise the time is up, or the place in the queue is lost. */
    boolean awaitGrant(String answer, double deadline) throws InterruptedException {
        synchronized (session) {
            granted(answer);
        }
        changed.await(() -> isTrusted() || isOver(), deadline);
        synchronized (session) {
            return isTrusted();
        }
    }

    /** Wakes the threads that wait on this hold, unless it is still in the queue. */
    void wake() {
        if (!sequencer.isEmpty() || isOver()) {
            changed.wake();
        }
    }

    private boolean isOver() {
        return isClosed || wasTakenAway || session.end != null || session.isClosing;
    }

    /** The fencing token. A process can be paused after any check, so pass this to the protected resource. */
    public Sequencer sequencer() {
        synchronized (session) {
            return Sequencer.parse(sequencer);
        }
    }

    /** Whether the lock can be trusted now. It reads the clock, so it is right even just after a pause. */
    public boolean isHeld() {
        synchronized (session) {
            boolean isHeld = isTrusted();
            wasInDoubt |= !isHeld;
            return isHeld;
        }
    }

    private boolean isTrusted() {
        return !isOver() && !sequencer.isEmpty() && Threads.now() < session.validUntil();
    }

    /** Throws a {@link BramahException} with the code {@code lock_lost} and the reason, unless the lock is held. */
    public void check() {
        synchronized (session) {
            if (!isHeld()) {
                throw new BramahException(
                        "lock_lost", "the lock " + sequencer + " cannot be trusted: " + doubt(), false);
            }
        }
    }

    private String doubt() {
        if (session.end != null) {
            return session.end;
        } else if (wasTakenAway) {
            return "its node was deleted, or an ACL no longer allows it";
        }
        return isOver() ? "it or its client was closed" : "the lease has run out";
    }

    /** Waits until the lock is in jeopardy, lost or closed. Returns false if it is still held after this time. */
    public boolean awaitUntrusted(Duration time) throws InterruptedException {
        double deadline = Threads.after(time);
        while (!changed.await(() -> !isHeld(), Math.min(deadline, session.validUntil()))) {
            if (Threads.now() >= deadline) {
                return false;
            }
        }
        return true;
    }

    /** Waits while the session is in jeopardy. Returns true if the lock is held, and so was never lost. */
    public boolean revalidate() throws InterruptedException {
        return awaitGrant("", Threads.NEVER);
    }

    /** Releases the lock in the background. */
    void abandon() {
        synchronized (session) {
            if (!isClosed) {
                isClosed = true;
                session.release(path, owner, sequencer, request.attempt);
                wake();
            }
        }
    }

    /**
     * Releases the lock, and waits a moment for the cell. In an outage, the release goes on in the background.
     *
     * @throws BramahException with the code {@code lock_lost}, if somebody else may have held the lock meanwhile
     */
    @Override
    public void close() {
        synchronized (session) {
            try {
                if (session.holds.containsKey(owner) && (wasTakenAway || Threads.now() >= session.validUntil())) {
                    check();
                }
            } finally {
                abandon();
            }
        }
        Threads.run(() -> session.awaitRelease(owner, Threads.now() + 1000));
    }
}
