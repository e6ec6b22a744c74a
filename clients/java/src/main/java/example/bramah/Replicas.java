package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.lang.System.Logger.Level;
import java.net.ConnectException;
import java.net.URI;
import java.net.http.HttpClient;
import java.net.http.HttpConnectTimeoutException;
import java.net.http.HttpRequest;
import java.net.http.HttpResponse;
import java.security.GeneralSecurityException;
import java.time.Duration;
import java.util.LinkedHashMap;
import java.util.List;
import java.util.Optional;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CompletionException;
import java.util.concurrent.ExecutionException;
import java.util.concurrent.Semaphore;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;
import java.util.stream.Stream;

/** Sends requests to one replica until that fails, and then to the next. */
final class Replicas {
    /** How long the first attempt of a call may take. Each round through the addresses adds as much. */
    static final double ATTEMPT = 2500;

    /** Each call takes a thread and one of the replica's connections, however many virtual threads there are. */
    private static final int CONCURRENT_CALLS = 64;

    private final Semaphore turns = new Semaphore(CONCURRENT_CALLS, true);
    private final Settings settings;
    private final Distances distances = new Distances(this::roundTrip);
    private volatile List<String> addresses;
    private String current;
    private HttpClient http;
    private List<Long> filesVersion;
    /** Once it is known, replicas of other cells refuse this client. */
    volatile String cell;

    Replicas(Settings settings) {
        this.settings = settings;
        addresses = settings.addresses();
        cell = settings.cell();
        current = addresses.get(ThreadLocalRandom.current().nextInt(addresses.size()));
        http();
    }

    synchronized String current() {
        return current;
    }

    synchronized void leave(String address) {
        if (current.equals(address)) {
            current = addresses.get((addresses.indexOf(address) + 1) % addresses.size());
        }
    }

    /** Looks for a nearer replica in the background, if that is due. */
    private void checkDistance(String from) {
        if (addresses.size() > 1 && from.equals(current()) && distances.beginSurvey(from, Threads.now())) {
            Threads.start("distances", () -> move(from, distances.nearest(from, addresses)));
        }
    }

    private synchronized void move(String from, String to) {
        current = current.equals(from) ? to : current;
    }

    private double roundTrip(String address) {
        var probe = new Request("GET", "");
        probe.target = "/livez";
        double sent = Threads.now();
        return send(address, probe, sent + ATTEMPT)
                .handle((answer, error) -> error == null ? Threads.now() - sent : Threads.NEVER)
                .join();
    }

    /** Adds the addresses of the members to the given ones. A failure changes nothing. */
    CompletableFuture<?> learnMembers() {
        if (settings.fixedAddresses()) {
            return CompletableFuture.completedFuture(null);
        }
        return send(current(), new Request("GET", "members"), Threads.now() + ATTEMPT)
                .thenAccept(this::learn)
                .exceptionally(ignored -> null);
    }

    private synchronized void learn(HttpResponse<byte[]> members) {
        var learnt = json(members).get("members").items().stream()
                .map(it -> it.get("client_address").text());
        addresses = Stream.concat(settings.addresses().stream(), learnt.filter(Settings::isAddress))
                .distinct()
                .toList();
    }

    /** HTTP/1.1 closes the connection of a request that is given up, so no later one waits on a dead connection. */
    private synchronized HttpClient http() {
        List<Long> version = settings.files().version();
        if (!version.equals(filesVersion)) {
            filesVersion = version;
            try {
                var builder = HttpClient.newBuilder()
                        .version(HttpClient.Version.HTTP_1_1)
                        .proxy(HttpClient.Builder.NO_PROXY);
                http = builder.sslContext(settings.sslContext())
                        .connectTimeout(Duration.ofSeconds(5))
                        .build();
            } catch (IOException | GeneralSecurityException | IllegalArgumentException error) {
                if (http == null) {
                    throw new IllegalArgumentException("cannot use the files for TLS: " + error, error);
                }
                Threads.LOG.log(Level.WARNING, "cannot use the new files for TLS; keeping the previous ones", error);
            }
        }
        return http;
    }

    /** Blocks until the response has ended. {@link HttpClient#sendAsync} would complete in the JVM's common pool. */
    <T> HttpResponse<T> exchange(String address, Request request, long timeout, HttpResponse.BodyHandler<T> handler)
            throws IOException, InterruptedException {
        var builder = HttpRequest.newBuilder(
                URI.create((settings.tls() ? "https://" : "http://") + address + request.target));
        builder.method(request.method, HttpRequest.BodyPublishers.ofByteArray(request.body));
        // The cell's own error should arrive in time, because it may say that nothing was done.
        builder.header("Bramah-Timeout", Long.toString(timeout - timeout / 5));
        request.headers.forEach(builder::header);
        Optional.ofNullable(cell).ifPresent(name -> builder.header("Bramah-Cell", name));
        try {
            Optional.ofNullable(settings.token().call())
                    .ifPresent(it -> builder.header("Authorization", "Bearer " + it));
        } catch (Exception error) {
            // The message of a refused header would show the token.
            String why = error instanceof IOException ? error.toString() : "it must be one line of ASCII";
            throw new BramahException("unauthenticated", "cannot use the token: " + why, false);
        }
        return http().send(builder.build(), handler);
    }

    /** One attempt. {@link #failure} explains why it has failed. */
    CompletableFuture<HttpResponse<byte[]>> send(String address, Request request, double deadline) {
        checkDistance(address);
        long timeout = Threads.left(deadline);
        var attempt = Background.call(
                timeout,
                () -> successful(exchange(address, request, timeout, HttpResponse.BodyHandlers.ofByteArray())));
        request.attempt = attempt;
        return attempt;
    }

    private static HttpResponse<byte[]> successful(HttpResponse<byte[]> response) {
        if (response.statusCode() != 200) {
            throw BramahException.of(response.statusCode(), new String(response.body(), UTF_8));
        }
        return response;
    }

    static BramahException failure(Throwable error) {
        if (error instanceof CompletionException || error instanceof ExecutionException) {
            return failure(error.getCause());
        }
        String why = error instanceof TimeoutException ? "the cell has not answered in time" : error.toString();
        boolean unsent = error instanceof ConnectException || error instanceof HttpConnectTimeoutException;
        return error instanceof BramahException known ? known : new BramahException("unavailable", why, !unsent);
    }

    /** Makes a {@link #call} for the application. Those of the session itself never wait behind these. */
    HttpResponse<byte[]> callInTurn(Request request, double deadline) throws InterruptedException {
        if (!turns.tryAcquire(Threads.left(deadline), TimeUnit.MILLISECONDS)) {
            throw new BramahException(
                    "unavailable", "the cell has not served this client's earlier calls in time", false);
        }
        try {
            return call(request, deadline);
        } finally {
            request.attempt.whenComplete((response, error) -> turns.release());
        }
    }

    /** Repeats a request after temporary failures, until the deadline. It must be safe to repeat. */
    HttpResponse<byte[]> call(Request request, double deadline) throws InterruptedException {
        var problems = new LinkedHashMap<String, String>();
        boolean uncertain = false;
        for (int failures = 0; ; failures++) {
            String address = current();
            int round = failures / addresses.size();
            try {
                return send(address, request, Math.min(deadline, Threads.now() + ATTEMPT * Math.min(1 + round, 4)))
                        .get();
            } catch (ExecutionException error) {
                BramahException failure = failure(error);
                uncertain |= failure.mayHaveBeenDone() && !request.method.equals("GET");
                if (!failure.isTemporary()) {
                    // These two say nothing about earlier attempts. Any other refusal is the answer to all of them.
                    boolean hides = uncertain && failure.is("unauthenticated", "no_space");
                    throw new BramahException(
                            failure.code(), failure.reason, failure.getMessage(), hides || failure.mayHaveBeenDone());
                }
                // The deadline cuts the last attempt short, which says less than an earlier failure, such as one of
                // TLS.
                boolean timedOut = error.getCause() instanceof TimeoutException;
                problems.merge(address, failure.getMessage(), (earlier, latest) -> timedOut ? earlier : latest);
                leave(address);
                Threads.backOff(round);
                if (Threads.now() >= deadline) {
                    throw new BramahException(
                            "unavailable", "no replica has served the call in time: " + problems, uncertain);
                }
            }
        }
    }

    static Json json(HttpResponse<byte[]> response) {
        return Json.parse(new String(response.body(), UTF_8));
    }
}
