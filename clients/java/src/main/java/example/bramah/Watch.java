package example.bramah;

import java.lang.System.Logger.Level;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.function.Consumer;

/** Calls a listener for each change, in order and on a thread of its own. It goes on through outages. */
public final class Watch implements AutoCloseable {
    /**
     * A change, whose kind is {@code created}, {@code written}, {@code counts}, {@code deleted} or {@code acl-changed}.
     * The kind {@code gap} means that changes may be missing, so read the data again.
     */
    public record Event(String kind, String path, long revision) {}

    /** A replica reports its progress every 5 s. */
    private static final long LONGEST_SILENCE = 7000;

    private final CompletableFuture<Void> started = new CompletableFuture<>();
    private final Client client;
    private final String path;
    private final Thread reader;
    private volatile boolean isClosed;
    /** Why the latest attempt has failed, such as a limit of the replica. */
    private volatile String problem = "the cell has not answered in time";

    private volatile BramahException refusal;

    Watch(Client client, String path, boolean subtree, Runnable atStart, Consumer<Event> listener) {
        this.client = client;
        this.path = path;
        var request =
                new Request("GET", "watch", path).with("recursive", subtree).with("timeline", true);
        reader = Threads.start("watch", () -> read(request, atStart, listener));
        try {
            started.get(Threads.left(client.deadline()), TimeUnit.MILLISECONDS);
        } catch (TimeoutException late) {
            close();
            throw new BramahException("unavailable", "cannot watch " + path + ": " + problem, false);
        } catch (ExecutionException | InterruptedException error) {
            close();
            throw error instanceof InterruptedException ? BramahException.interrupted(false) : Replicas.failure(error);
        }
    }

    /** Why the cell refuses this watch now, such as for an expired token. Changes are held up until that is mended. */
    public Optional<BramahException> refusal() {
        return Optional.ofNullable(refusal);
    }

    private boolean isOpen() {
        return !isClosed && !client.sessions.isClosed();
    }

    private void read(Request request, Runnable atStart, Consumer<Event> listener) throws InterruptedException {
        for (int failures = 0; isOpen(); Threads.backOff(failures++)) {
            try (var events = new EventStream(client.replicas, request)) {
                for (var next = events.next(LONGEST_SILENCE); isOpen(); next = events.next(LONGEST_SILENCE)) {
                    Json data = next.data();
                    long revision = data.get("revision").number();
                    if (!started.isDone()) {
                        atStart.run();
                        started.complete(null);
                    } else if (next.name().equals("gap")) {
                        listener.accept(new Event("gap", path, revision));
                    } else if (next.name().isEmpty()) {
                        listener.accept(new Event(
                                data.get("event").text(), data.get("path").text(), revision));
                    }
                    // Only now, so that an event is repeated if the file could not be read for it.
                    request.header("Last-Event-ID", next.id());
                    failures = 0;
                    refusal = null;
                }
            } catch (BramahException failure) {
                problem = failure.getMessage();
                if (!failure.isTemporary() && !started.completeExceptionally(failure) && isOpen()) {
                    refusal = failure;
                    Threads.LOG.log(Level.WARNING, "the watch on " + path + " is held up: " + failure.getMessage());
                    Thread.sleep(LONGEST_SILENCE);
                }
            }
        }
        started.completeExceptionally(BramahException.closed());
    }

    /** A listener that fails must not end the watch. */
    static <T> Consumer<T> logging(Consumer<T> listener) {
        return value -> {
            try {
                listener.accept(value);
            } catch (Throwable error) {
                Threads.LOG.log(Level.ERROR, "the listener of a watch has failed", error);
            }
        };
    }

    /** Ends the watch, and interrupts a listener that is running. */
    @Override
    public void close() {
        isClosed = true;
        reader.interrupt();
    }
}
