package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.BufferedReader;
import java.io.FileOutputStream;
import java.io.InputStreamReader;
import java.io.PrintStream;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.BlockingQueue;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.locks.Lock;
import java.util.stream.Collectors;
import java.util.stream.Stream;

/** The driver for the scenarios that all clients share. clients/README.md specifies its protocol. */
final class Driver {
    private static final Duration TIMEOUT = Duration.ofSeconds(60);

    private final BlockingQueue<Watch.Event> events = new LinkedBlockingQueue<>();
    private Client client;
    private Hold hold;
    private CompletableFuture<String> loss;
    private Registration registration;

    public static void main(String[] arguments) {
        var driver = new Driver();
        var output = new PrintStream(System.out, true, UTF_8);
        new BufferedReader(new InputStreamReader(System.in, UTF_8)).lines().forEach(line -> {
            try {
                output.println(Json.write(driver.perform(Json.parse(line))));
            } catch (Exception error) {
                error.printStackTrace();
                output.println(Json.write(Map.of("error", error.toString())));
            }
        });
        driver.client.close();
    }

    private Map<String, Object> perform(Json request) throws Exception {
        String path = request.get("path").text(),
                value = request.get("value").text(),
                service = request.get("service").text();
        var reply = new HashMap<String, Object>();
        switch (request.get("op").text()) {
            case "connect" -> connect(request);
            case "session" -> reply.put("session", client.session());
            case "increment" ->
                reply.put(
                        "values",
                        increment(
                                path,
                                (int) request.get("workers").number(),
                                request.get("each").number()));
            case "lock" ->
                reply.put(
                        "sequencer",
                        keep(client.lock(path).tryAcquire(TIMEOUT).orElseThrow())
                                .toString());
            case "held" -> reply.put("held", hold.isHeld());
            case "fenced_set" ->
                reply.put(
                        "held",
                        client.transaction()
                                .ifHeld(hold.sequencer())
                                .set(path, value)
                                .commit());
            case "unlock", "resign" -> hold.close();
            case "lost" -> reply.put("reason", loss.get());
            case "watch" -> client.watch(path, events::add);
            case "events" ->
                reply.put("events", eventsUntil(request.get("until").text()));
            case "campaign" ->
                reply.put("term", keep(client.election(path).campaign(value)).generation());
            case "observe" ->
                reply.put(
                        "term",
                        Waiting.until(
                                        client.election(path)::leader,
                                        it -> it.isPresent() && it.get().value().equals(value))
                                .get()
                                .term());
            case "register" ->
                registration = client.register(service, request.get("id").text(), Instance.of(request.get("instance")));
            case "deregister" -> registration.close();
            case "instances" ->
                reply.put(
                        "instances",
                        Waiting.until(
                                        () -> client.instances(service),
                                        it -> it.size() == request.get("count").number())
                                .entrySet()
                                .stream()
                                .collect(Collectors.toMap(
                                        Map.Entry::getKey, it -> it.getValue().fields())));
            case "serve" -> serve(path, new PrintStream(new FileOutputStream(value, true), true, UTF_8));
            default -> throw new IllegalArgumentException("unknown operation in " + request);
        }
        return reply;
    }

    private void connect(Json request) {
        Path certificate = Path.of(request.get("cert_file").text());
        client = Client.builder(request.get("addresses").items().get(0).text())
                .caFile(Path.of(request.get("ca_file").text()))
                .certificate(certificate, certificate)
                .lease(Duration.ofMillis(request.get("lease_ms").number()))
                .timeout(TIMEOUT)
                .connect();
    }

    /** Acts as work that stops when its lock is lost. */
    private Sequencer keep(Hold acquired) {
        var reason = loss = new CompletableFuture<>();
        hold = acquired;
        Threads.start("work", () -> {
            try (acquired) {
                while (acquired.revalidate()) {
                    acquired.awaitUntrusted(TIMEOUT);
                }
            } catch (BramahException lost) {
                reason.complete(lost.getMessage());
            }
        });
        return hold.sequencer();
    }

    private List<Long> increment(String path, int workers, long each) throws Exception {
        Callable<List<Long>> worker = () ->
                Stream.generate(() -> client.increment(path, 1)).limit(each).toList();
        return Waiting.together(workers, worker).stream().flatMap(List::stream).toList();
    }

    private List<Object> eventsUntil(String last) throws InterruptedException {
        var seen = new ArrayList<Object>();
        for (Watch.Event event = events.take(); !event.kind().equals("gap"); event = events.take()) {
            seen.add(Map.of("revision", event.revision(), "path", event.path()));
            if (event.path().equals(last)) {
                return seen;
            }
        }
        throw new IllegalStateException("the watch has a gap");
    }

    private void serve(String path, PrintStream journal) {
        Threads.start("counter", () -> {
            for (Lock lock = client.lock(path + "/lock"); ; lock.unlock()) {
                lock.lock();
                journal.print("lock begin java\n");
                Thread.sleep(50);
                journal.print("lock end " + client.increment(path + "/counter", 1) + "\n");
            }
        });
        Threads.start(
                "candidate",
                () -> client.election(path + "/leader").run("java", leadership -> {
                    journal.print("lead begin java\n");
                    try {
                        new CountDownLatch(1).await();
                    } finally {
                        Thread.sleep(500);
                        journal.print("lead end\n");
                    }
                }));
    }
}
