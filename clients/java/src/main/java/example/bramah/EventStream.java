package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.http.HttpResponse;
import java.util.HashMap;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Flow;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/** Reads server-sent events from the current replica, one line at a time. A failure leaves that replica. */
final class EventStream implements AutoCloseable, Flow.Subscriber<String> {
    record Message(String name, String id, Json data) {}

    private final Replicas replicas;
    final String address;
    /** The line that was asked for, and then the failure that has ended the stream. */
    private final BlockingQueue<Object> arrived = new LinkedBlockingQueue<>();

    private final CompletableFuture<Flow.Subscription> subscription = new CompletableFuture<>();
    private final CompletableFuture<HttpResponse<String>> exchange;

    EventStream(Replicas replicas, Request request) {
        this.replicas = replicas;
        address = replicas.current();
        HttpResponse.BodyHandler<String> handler = head -> head.statusCode() == 200
                ? HttpResponse.BodySubscribers.fromLineSubscriber(this, done -> "", UTF_8, "\n")
                : HttpResponse.BodySubscribers.ofString(UTF_8);
        exchange = Background.call(() -> replicas.exchange(address, request, (long) Replicas.ATTEMPT, handler));
        exchange.whenComplete(
                (end, error) -> onError(end == null ? error : BramahException.of(end.statusCode(), end.body())));
    }

    Message next(long longestSilence) throws InterruptedException {
        var fields = new HashMap<>(Map.of("event", "", "id", "", "data", ""));
        for (String line = line(longestSilence); !line.isEmpty(); line = line(longestSilence)) {
            String[] field = line.split(": ", 2);
            fields.put(field[0], field[field.length - 1]);
        }
        if (fields.get("event").equals("failure")) {
            throw failed(BramahException.of(200, fields.get("data")));
        }
        return new Message(fields.get("event"), fields.get("id"), Json.parse(fields.get("data")));
    }

    private String line(long longestSilence) throws InterruptedException {
        subscription.thenAccept(lines -> lines.request(1));
        Object next = arrived.poll(longestSilence, TimeUnit.MILLISECONDS);
        if (next instanceof String line) {
            return line;
        }
        throw failed(Replicas.failure(next == null ? new TimeoutException(address + " is silent") : (Throwable) next));
    }

    private BramahException failed(BramahException failure) {
        if (failure.isTemporary()) {
            replicas.leave(address);
        }
        return failure;
    }

    @Override
    public void onSubscribe(Flow.Subscription lines) {
        subscription.complete(lines);
    }

    @Override
    public void onNext(String line) {
        arrived.add(line);
    }

    @Override
    public void onError(Throwable error) {
        arrived.add(error);
    }

    @Override
    public void onComplete() {
        onError(new IOException(address + " has ended the stream"));
    }

    @Override
    public void close() {
        subscription.thenAccept(Flow.Subscription::cancel);
        exchange.cancel(true);
    }
}
