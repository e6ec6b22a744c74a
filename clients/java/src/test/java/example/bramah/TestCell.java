package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.IOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.Predicate;
import java.util.stream.IntStream;
import java.util.stream.Stream;

/** A real cell of one replica. It needs {@code bramah} on the PATH, or its path in {@code BRAMAH_PROGRAM}. */
final class TestCell implements AutoCloseable {
    static final Duration PATIENCE = Duration.ofSeconds(120);

    final String address;
    private final int port = IntStream.generate(
                    () -> ThreadLocalRandom.current().nextInt(10000, 10999))
            .filter(it -> isFree(it) && isFree(it + 1))
            .findFirst()
            .orElseThrow();
    private final Path folder;
    private Process replica;

    TestCell(Path folder) throws Exception {
        this.folder = folder;
        address = "127.0.0.1:" + port;
        run("token key token.key");
        start();
    }

    private static boolean isFree(int port) {
        try (var socket = new ServerSocket(port, 1, InetAddress.getLoopbackAddress())) {
            return true;
        } catch (IOException taken) {
            return false;
        }
    }

    private ProcessBuilder command(String line) {
        var command = new ProcessBuilder(System.getenv().getOrDefault("BRAMAH_PROGRAM", "bramah"));
        command.command().addAll(List.of(line.split(" ")));
        command.environment().put("BRAMAH_ADDRESSES", address);
        return command.directory(folder.toFile()).redirectError(ProcessBuilder.Redirect.DISCARD);
    }

    void start() throws IOException {
        replica = command("dev --token-key-file token.key --port-base " + port)
                .redirectOutput(ProcessBuilder.Redirect.DISCARD)
                .start();
    }

    String run(String line) throws Exception {
        Process process = command(line).start();
        String output = new String(process.getInputStream().readAllBytes(), UTF_8);
        if (process.waitFor() != 0) {
            throw new IOException("bramah " + line + " has failed");
        }
        return output;
    }

    ClientBuilder builder() {
        return Client.builder(address).lease(Duration.ofSeconds(60)).timeout(PATIENCE);
    }

    @Override
    public void close() {
        replica.destroyForcibly().onExit().join();
    }

    static <T> T until(Callable<T> look, Predicate<T> isWanted) throws Exception {
        for (double deadline = Threads.after(PATIENCE); ; Thread.sleep(20)) {
            T found = look.call();
            if (isWanted.test(found)) {
                return found;
            } else if (Threads.now() > deadline) {
                throw new AssertionError("still " + found);
            }
        }
    }

    static <T> Future<T> elsewhere(Callable<T> work) {
        var task = new FutureTask<>(work);
        Threads.start("test", task::run);
        return task;
    }

    static <T> List<T> together(int threads, Callable<T> work) throws Exception {
        var results = new ArrayList<T>();
        for (Future<T> result :
                Stream.generate(() -> elsewhere(work)).limit(threads).toList()) {
            results.add(result.get());
        }
        return results;
    }
}
