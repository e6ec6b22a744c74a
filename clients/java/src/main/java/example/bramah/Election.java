package example.bramah;

import java.lang.System.Logger.Level;
import java.time.Duration;
import java.util.Optional;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.FutureTask;
import java.util.concurrent.atomic.AtomicBoolean;

/** An election. Candidates in any language lead one at a time, in the order in which they began to campaign. */
public final class Election {
    /** The leader's term, which grows with each leader, and the value that it has published. */
    public record Leader(long term, String value) {}

    /** What a leader does. It must return soon after its thread is interrupted. */
    public interface Work {
        void lead(Hold leadership) throws InterruptedException;
    }

    private static final long REFUSAL_PAUSE = 1000;

    private final Client client;
    private final String path;

    Election(Client client, String path) {
        this.client = client;
        this.path = path;
    }

    /** Waits until this client leads, and publishes the value. Closing the result resigns. */
    public Hold campaign(String value) throws InterruptedException {
        return campaign(value, client.lock(path));
    }

    private Hold campaign(String value, DistributedLock lock) throws InterruptedException {
        while (true) {
            Hold hold = lock.acquire(Threads.NEVER).orElseThrow();
            String contents = "term " + hold.sequencer().generation() + "\n" + value;
            try {
                if (client.transaction()
                        .ifHeld(hold.sequencer())
                        .set(path, contents)
                        .commit()) {
                    return hold;
                }
            } catch (BramahException failure) {
                hold.abandon();
                if (Thread.interrupted()) {
                    throw new InterruptedException();
                } else if (!failure.isTemporary()) {
                    throw failure;
                }
            }
            hold.abandon();
        }
    }

    /**
     * Runs the work on a thread of its own whenever this client leads. As soon as the leadership cannot be trusted, this
     * interrupts the work, waits for it, and campaigns again. It also does that if the work fails for an outage.
     * Once the cell has admitted this candidate, a refused token or a withdrawn right counts as an outage, and is logged.
     *
     * <p>It resigns and ends when the work returns or fails otherwise, when the caller is interrupted, or when the client
     * is closed.
     */
    public void run(String value, Work work) throws InterruptedException {
        DistributedLock lock = client.lock(path);
        for (int terms = 0; !client.sessions.isClosed(); Threads.backOff(terms++)) {
            Hold hold = null;
            try {
                hold = campaign(value, lock);
                if (lead(hold, work)) {
                    return;
                }
            } catch (BramahException failure) {
                // A right that the work itself lacks is a mistake, which another term would not cure.
                boolean isGap = failure.is("unauthenticated") || (failure.is("permission_denied") && hold == null);
                if (isGap && lock.wasAdmitted()) {
                    Threads.LOG.log(Level.WARNING, "campaigning for " + path + " again: " + failure.getMessage());
                    Thread.sleep(REFUSAL_PAUSE);
                } else if (!failure.isTemporary() && !failure.is("lock_lost") && !client.sessions.isClosed()) {
                    throw failure;
                }
            }
        }
    }

    /** Returns whether the work has ended by itself, as the leader. */
    private boolean lead(Hold hold, Work work) throws InterruptedException {
        var task = new FutureTask<Void>(() -> {
            work.lead(hold);
            return null;
        });
        var isDone = new AtomicBoolean();
        Thread worker = Threads.start("leader", () -> {
            task.run();
            // The work may have returned because of a jeopardy that is over by now.
            isDone.set(hold.isHeld() && !hold.wasInDoubt);
            hold.abandon();
        });
        try {
            hold.awaitUntrusted(Duration.ofSeconds(Long.MAX_VALUE));
        } finally {
            worker.interrupt();
            Threads.uninterruptibly(worker::join);
        }
        try {
            task.get();
        } catch (ExecutionException failed) {
            if (isDone.get()) {
                throw failed.getCause() instanceof RuntimeException cause
                        ? cause
                        : new CompletionException(failed.getCause());
            }
            Threads.LOG.log(
                    Level.INFO, "the leadership of " + path + " is over, and its work has thrown " + failed.getCause());
        }
        return isDone.get();
    }

    /** The present leader, if there is one that has published its value. */
    public Optional<Leader> leader() {
        Json leader = Replicas.json(client.call(new Request("GET", "elections", path)))
                .get("leader");
        return Optional.ofNullable(leader.value())
                .map(it -> new Leader(
                        leader.get("term").number(), leader.get("value").text()));
    }
}
