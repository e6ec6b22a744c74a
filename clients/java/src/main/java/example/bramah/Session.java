package example.bramah;

import java.lang.System.Logger.Level;
import java.util.HashMap;
import java.util.HashSet;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.Executor;
import java.util.concurrent.TimeUnit;

/** One session, and the locks that it holds or waits for. Its monitor also guards the state of each {@link Hold}. */
final class Session {
    /** The stream of events reports its progress every second. */
    private static final long LONGEST_SILENCE = 3000;

    private static final int CONCURRENT_RELEASES = 32;

    final long id;
    final Replicas replicas;
    private final Settings settings;
    private final String key;
    private final Renewal renewal = new Renewal();
    /** By their owners. Each acquisition has its own, so no late request or report can concern a later one. */
    final Map<String, Hold> holds = new HashMap<>();

    /** The releases that the cell has not answered, by their owners. */
    private final Map<String, CountDownLatch> releasing = new HashMap<>();

    private final Executor releases = Background.pool("release", CONCURRENT_RELEASES);
    private long owners;
    /** The replica at which the lease is being renewed, and a number that tells these stays apart. */
    private String replica;

    private int stay;
    private boolean hurry;
    private Thread follower;
    boolean isClosing;
    /** Why the session is over, or null. */
    String end;

    Session(Replicas replicas, Settings settings) throws InterruptedException {
        this.replicas = replicas;
        this.settings = settings;
        var open = new Request("POST", "sessions")
                .with("lease_ms", settings.lease().toMillis())
                .with("client", settings.name());
        double sent = Threads.now();
        Json opened = Replicas.json(replicas.call(open, sent + 2 * Replicas.ATTEMPT));
        if (opened.get("cell_version").number() < 7) {
            replicas.leave(replicas.current());
            throw new BramahException(
                    "unavailable", "the Java client needs a cell of version 7; finish the upgrade", false);
        }
        replicas.cell = opened.get("cell").text();
        id = opened.get("id").number();
        key = opened.get("session").text();
        renewal.opened(sent, opened.get("lease_ms").number(), Threads.now());
        replicas.learnMembers().join();
    }

    Request own(Request request) {
        return request.header("Bramah-Session", key);
    }

    synchronized double validUntil() {
        return end == null ? renewal.validUntil : -Threads.NEVER;
    }

    synchronized boolean hasEnded() {
        return end != null;
    }

    /** Renews the lease at one replica after another, until the session is over. */
    synchronized void keepAlive() throws InterruptedException {
        for (int failures = 0; end == null; failures++) {
            String address = replica = replicas.current();
            double before = renewal.validUntil;
            if (Threads.now() > before + settings.grace().toMillis()) {
                expire("its lease ran out, and no replica extended it in time");
                return;
            }
            renewal.closed();
            sendKeepAlive(true);
            for (double now = Threads.now();
                    replica != null && end == null && now < renewal.searchAt();
                    now = Threads.now()) {
                switch (renewal.step(now, hurry && renewal.nextStepAt(now) != Threads.NEVER)) {
                    case KEEP_ALIVE -> sendKeepAlive(false);
                    case NONE -> wait(Threads.left(renewal.nextStepAt(now)));
                    default -> replica = null;
                }
            }
            stay++;
            replicas.leave(address);
            failures = renewal.validUntil > before ? 0 : failures;
            Threads.await(this, this::hasEnded, Threads.now() + Math.min(25 * failures, 250));
        }
    }

    private void sendKeepAlive(boolean isFirst) {
        double sent = Threads.now();
        int sentIn = stay;
        hurry = false;
        // Only these must be in the answer. The others may reach the cell later.
        List<Hold> placed =
                holds.values().stream().filter(hold -> hold.isPlaced).toList();
        replicas.send(replica, own(new Request("POST", "session/keep-alive")), sent + Replicas.ATTEMPT)
                .whenComplete((answer, error) -> {
                    synchronized (this) {
                        if (stay == sentIn && error != null) {
                            failed(Replicas.failure(error), isFirst);
                        } else if (stay == sentIn) {
                            Json lease = Replicas.json(answer);
                            compare(placed, lease.get("claims").items());
                            renewed(lease.get("lease_ms").number(), sent, isFirst);
                        }
                        wakeAll();
                    }
                });
    }

    private void wakeAll() {
        holds.values().forEach(Hold::wake);
        notifyAll();
    }

    private void renewed(long lease, double sent, boolean isFirst) {
        if (isFirst) {
            renewal.opened(sent, lease, Threads.now());
            replicas.learnMembers();
        } else {
            renewal.granted(lease);
        }
    }

    private void failed(BramahException failure, boolean isFirst) {
        Background.log(
                failure.isTemporary() ? Level.DEBUG : Level.INFO, "a keep-alive has failed: " + failure.getMessage());
        if (failure.is("session_expired")) {
            expire(failure.getMessage());
        } else if (failure.is("deadline_exceeded", "overloaded") && !isFirst) {
            renewal.failed();
        } else {
            replica = null;
        }
    }

    private void compare(List<Hold> placed, List<Json> claims) {
        var listed = new HashSet<String>();
        for (Json claim : claims) {
            String owner = claim.get("owner").text();
            listed.add(owner);
            if (holds.containsKey(owner)) {
                holds.get(owner).granted(claim.get("sequencer").text());
            } else {
                // A request has arrived after its caller gave up.
                release(claim.get("path").text(), owner, "", CompletableFuture.completedFuture(null));
            }
        }
        placed.stream().filter(hold -> !listed.contains(hold.owner)).forEach(hold -> hold.wasTakenAway = true);
    }

    /** Events only make it faster: the keep-alives report the same. */
    private void followEvents() throws InterruptedException {
        for (int failures = 0; !hasEnded(); Threads.backOff(failures++)) {
            try (var events = new EventStream(replicas, own(new Request("GET", "session/events")))) {
                for (; ; failures = 0) {
                    heard(events.address, events.next(LONGEST_SILENCE));
                }
            } catch (BramahException failure) {
                askSoon();
            }
        }
    }

    private synchronized void heard(String address, EventStream.Message message) {
        Hold hold = holds.get(message.data().get("owner").text());
        if (address.equals(replica)) {
            renewal.heard();
        }
        if (message.name().equals("granted") && hold != null) {
            hold.granted(message.data().get("sequencer").text());
            hold.wake();
        } else if (!message.name().equals("progress")) {
            askSoon();
        }
    }

    synchronized void askSoon() {
        hurry = true;
        notifyAll();
    }

    synchronized Hold newHold(String path, Request request) {
        if (isClosing) {
            throw BramahException.closed();
        }
        follower = follower == null ? Threads.start("events", this::followEvents) : follower;
        var hold = new Hold(this, path, Long.toString(++owners), request);
        holds.put(hold.owner, hold);
        return hold;
    }

    /**
     * Releases a lock, or leaves its queue, in the background. The end of the session does the same. The release waits for
     * the answer to the acquisition, which it could otherwise overtake.
     */
    synchronized void release(String path, String owner, String sequencer, CompletableFuture<?> acquisition) {
        holds.remove(owner);
        notifyAll();
        if (end == null && releasing.putIfAbsent(owner, new CountDownLatch(1)) == null) {
            Request request = own(new Request("DELETE", "locks", path)).with("owner", owner);
            if (!sequencer.isEmpty()) {
                request.with("sequencer", sequencer);
            }
            Runnable job = () -> Threads.run(() -> insist(owner, request));
            acquisition.whenComplete((answer, error) -> releases.execute(job));
        }
    }

    private void insist(String owner, Request release) throws InterruptedException {
        boolean isAnswered = false;
        while (!isAnswered && !hasEnded()) {
            try {
                replicas.call(release, Threads.after(settings.lease()));
                isAnswered = true;
            } catch (BramahException failure) {
                isAnswered = !failure.isTemporary();
            }
        }
        synchronized (this) {
            releasing.remove(owner).countDown();
        }
    }

    void awaitRelease(String owner, double deadline) throws InterruptedException {
        CountDownLatch answered;
        synchronized (this) {
            answered = releasing.get(owner);
        }
        if (answered != null) {
            answered.await(Threads.left(deadline), TimeUnit.MILLISECONDS);
        }
    }

    synchronized void expire(String why) {
        if (end == null) {
            end = why;
            Background.log(
                    isClosing ? Level.DEBUG : Level.WARNING,
                    "session " + id + " is over, and its locks are lost: " + why);
            Optional.ofNullable(follower).ifPresent(Thread::interrupt);
            wakeAll();
        }
    }

    /** Ends the trust in all locks. Those without work go with the session. */
    synchronized void beginClose() {
        isClosing = true;
        wakeAll();
        holds.values().removeIf(Hold::hasNoWork);
    }

    /** Ends the session in the cell, which passes its locks on, once the application has given them up. */
    void endAfterWork() throws InterruptedException {
        synchronized (this) {
            Threads.await(this, () -> holds.isEmpty() || end != null, Threads.NEVER);
            if (!Threads.await(this, holds::isEmpty, renewal.validUntil)) {
                return;
            }
            expire("the client is closed");
        }
        endInCell();
    }

    void endInCell() throws InterruptedException {
        try {
            replicas.call(own(new Request("DELETE", "session")), Threads.now() + 2 * Replicas.ATTEMPT);
        } catch (BramahException failure) {
            if (!failure.is("session_expired")) {
                Threads.LOG.log(Level.WARNING, "the lease of session " + id + " must run out: " + failure.getMessage());
            }
        }
    }
}
