package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.System.Logger.Level;
import java.net.http.HttpResponse;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.function.Consumer;
import java.util.stream.Collectors;

/**
 * A session with a cell, which is replaced when it expires. Share one client among all threads.
 *
 * <p>Reads are linearizable. Calls are retried at other replicas, and each write takes effect at most once. A call that
 * fails throws a {@link BramahException}. Writes create missing directories.
 */
public final class Client implements AutoCloseable {
    /** The client's view of its session. */
    public enum State {
        /** The session is certainly alive. */
        HEALTHY,
        /** The lease has run out, so no lock can be trusted. If the same session gets healthy, nothing was lost. */
        JEOPARDY,
        /** There is no session. The client is opening one, unless it is closed. */
        EXPIRED
    }

    final Replicas replicas;
    final Sessions sessions;
    /** The locks of each thread, by path. */
    final ThreadLocal<Map<String, DistributedLock.Entry>> entries = ThreadLocal.withInitial(HashMap::new);

    private final Duration timeout;

    Client(Settings settings) {
        timeout = settings.timeout();
        replicas = new Replicas(settings);
        sessions = new Sessions(replicas, settings);
    }

    /** Takes {@code HOST:PORT} of some replicas, separated by commas. The prefix {@code https://} turns on TLS. */
    public static ClientBuilder builder(String addresses) {
        return new ClientBuilder(addresses);
    }

    /**
     * Begins a client with the variables that the command line reads: {@code BRAMAH_ADDRESSES},
     * {@code BRAMAH_EXPECT_CELL}, {@code BRAMAH_TOKEN_FILE}, {@code BRAMAH_CA_FILE}, {@code BRAMAH_CERT_FILE} and
     * {@code BRAMAH_CERT_KEY_FILE}. The addresses default to those of {@code bramah dev}.
     */
    public static ClientBuilder builderFromEnvironment() {
        return ClientBuilder.of(System.getenv());
    }

    /** The number of the session, as in {@code bramah session ls}, or 0 if there is none. */
    public long session() {
        return sessions.current().map(session -> session.id).orElse(0L);
    }

    /** The state of the session, computed from the clock. */
    public State state() {
        return sessions.current()
                .map(session -> Threads.now() < session.validUntil() ? State.HEALTHY : State.JEOPARDY)
                .orElse(State.EXPIRED);
    }

    /** Returns the lock of a node, without contacting the cell. A missing node is created as a file. */
    public DistributedLock lock(String path) {
        return new DistributedLock(this, path, DistributedLock.Mode.EXCLUSIVE, false, Duration.ZERO);
    }

    /** Returns the semaphore in a directory, without contacting the cell. All its users must give the same number. */
    public DistributedSemaphore semaphore(String path, int permits) {
        return new DistributedSemaphore(this, path, permits);
    }

    /** Returns the election in a file, without contacting the cell. */
    public Election election(String path) {
        return new Election(this, path);
    }

    /** Begins a transaction. */
    public Transaction transaction() {
        return new Transaction(this);
    }

    /** Adds to a counter exactly once, and returns the new value. A missing counter starts at 0. */
    public long increment(String path, long delta) {
        return Replicas.json(call(
                        new Request("POST", "counters", path).with("by", delta).once()))
                .get("value")
                .number();
    }

    /** Reads a counter. A missing one counts as 0. */
    public long counter(String path) {
        return find(new Request("GET", "counters", path))
                .map(it -> Replicas.json(it).get("value").number())
                .orElse(0L);
    }

    /** Reads a file, if it exists. */
    public Optional<Contents> get(String path) {
        return find(new Request("GET", "files", path))
                .map(it -> new Contents(
                        it.body(),
                        it.headers().firstValueAsLong("Bramah-Generation").orElseThrow()));
    }

    /**
     * The sorted names in a directory. A missing one counts as empty. More than 1,000 names are read in pages, and so may
     * lack changes that happen meanwhile.
     */
    public List<String> list(String path) {
        var names = new ArrayList<String>();
        Json page;
        do {
            String after = names.isEmpty() ? "" : names.get(names.size() - 1);
            var request =
                    new Request("GET", "directories", path).with("limit", 1000).with("after", after);
            page = find(request).map(Replicas::json).orElse(new Json(null));
            page.get("entries")
                    .items()
                    .forEach(entry -> names.add(entry.get("name").text()));
        } while (page.get("more").isTrue());
        return names;
    }

    /** Writes a file of up to 256 KiB, and returns its generation. For a condition, use a {@link #transaction}. */
    public long set(String path, byte[] bytes) {
        return Replicas.json(call(new Request("PUT", "files", path).body(bytes).once()))
                .get("generation")
                .number();
    }

    /** Writes text as UTF-8. */
    public long set(String path, String text) {
        return set(path, text.getBytes(UTF_8));
    }

    /** Deletes a node without children, and returns whether it existed. */
    public boolean delete(String path) {
        return find(new Request("DELETE", "nodes", path).once()).isPresent();
    }

    /** Reports each change of a node and of all below it, from the moment at which this returns. */
    public Watch watch(String path, Consumer<Watch.Event> listener) {
        return new Watch(this, path, true, () -> {}, Watch.logging(listener));
    }

    /** Reports the contents of a file before this returns, and the latest ones after each change. */
    public Watch watchFile(String path, Consumer<Optional<Contents>> listener) {
        Runnable read = () -> Watch.logging(listener).accept(get(path));
        return new Watch(this, path, false, read, event -> read.run());
    }

    /** Registers an instance, or takes over its ID from an earlier process. */
    public Registration register(String service, String id, Instance instance) {
        return new Registration(this, "/" + service + "/" + id, instance);
    }

    /** The healthy instances of a service, by their IDs. */
    public Map<String, Instance> instances(String service) {
        return find(new Request("GET", "services", "/" + service).with("healthy", true)).stream()
                .flatMap(it -> Replicas.json(it).get("instances").items().stream())
                .collect(Collectors.toMap(it -> it.get("id").text(), Instance::of));
    }

    /**
     * Ends the session, with its locks and registrations. All locks are distrusted at once, but the session lasts until
     * other threads have unlocked theirs and each {@link Hold} is closed. Calls work until then. If that takes longer than
     * the timeout, this returns, and the session ends later: after the work, or with its lease if the process exits.
     */
    @Override
    public void close() {
        Thread ending = sessions.close();
        double deadline = deadline();
        Threads.uninterruptibly(() -> ending.join(Threads.left(deadline)));
        if (ending.isAlive()) {
            Threads.LOG.log(Level.WARNING, "the client is closed, but its session stays until its locks are released");
        }
    }

    double deadline() {
        return Threads.after(timeout);
    }

    Session awaitSession() {
        try {
            return sessions.await(deadline());
        } catch (InterruptedException stopped) {
            throw BramahException.interrupted(false);
        }
    }

    HttpResponse<byte[]> call(Request request) {
        if (sessions.haveEnded()) {
            throw BramahException.closed();
        }
        try {
            return replicas.callInTurn(request, deadline());
        } catch (InterruptedException stopped) {
            throw BramahException.interrupted(!request.method.equals("GET"));
        }
    }

    Optional<HttpResponse<byte[]>> find(Request request) {
        try {
            return Optional.of(call(request));
        } catch (BramahException failure) {
            if (failure.is("not_found")) {
                return Optional.empty();
            }
            throw failure;
        }
    }
}
