package example.bramah;

import java.io.IOException;
import java.io.UncheckedIOException;
import java.net.InetAddress;
import java.net.ServerSocket;
import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.Comparator;
import java.util.List;
import java.util.Locale;
import java.util.concurrent.ThreadLocalRandom;
import java.util.concurrent.TimeUnit;
import java.util.stream.Stream;

/**
 * A real cell of one replica for your tests, on a free loopback port and in a temporary folder. It needs {@code bramah} on
 * the PATH, or its path in {@code BRAMAH_PROGRAM}. It accepts the tokens of
 * {@code run("token", "create", "alice", "--key-file", "token.key")}.
 */
public final class TestCell implements AutoCloseable {
    private static final Duration PATIENCE = Duration.ofSeconds(120);
    private static final int PORT_ATTEMPTS = 5;
    private static final String ADMIN = "admin";

    private final Path folder = Files.createTempDirectory("bramah-");
    private final Thread atExit = new Thread(this::cleanUp);
    private final boolean isClosed;
    private int port = freePort();
    private volatile Process replica;

    private TestCell(boolean isClosed) throws IOException {
        this.isClosed = isClosed;
        Runtime.getRuntime().addShutdownHook(atExit);
    }

    /** Starts a cell, and waits until it serves. */
    public static TestCell start() throws IOException, InterruptedException {
        return start(false);
    }

    /**
     * Starts a cell with the permissions of one from {@code bramah init}, but without TLS. {@link #builder} and
     * {@link #run} act as its administrator.
     */
    public static TestCell startClosed() throws IOException, InterruptedException {
        return start(true);
    }

    private static TestCell start(boolean isClosed) throws IOException, InterruptedException {
        var cell = new TestCell(isClosed);
        try {
            cell.found();
            return cell;
        } catch (IOException | InterruptedException | RuntimeException error) {
            cell.close();
            throw error;
        }
    }

    private void found() throws IOException, InterruptedException {
        run("token", "key", "token.key");
        // Another process may take the port first. Only this cell accepts this token.
        String token = run("token", "create", isClosed ? ADMIN : "test-cell", "--key-file", "token.key");
        if (isClosed) {
            Files.writeString(tokenFile(ADMIN), token);
        }
        for (int attempt = 0; attempt < PORT_ATTEMPTS; attempt++) {
            restart();
            try (Client probe = builder().token(token).build()) {
                double deadline = Threads.after(PATIENCE);
                while (Threads.now() < deadline && !replica.waitFor(10, TimeUnit.MILLISECONDS)) {
                    if (probe.state() == Client.State.HEALTHY) {
                        return;
                    }
                }
            }
            port = freePort();
        }
        throw new IOException("the cell has not started: " + Files.readString(folder.resolve("log")));
    }

    /** The address of the replica, as {@code HOST:PORT}. */
    public String address() {
        return "127.0.0.1:" + port;
    }

    /** Begins a client whose lease and timeout are long enough for a busy test machine. */
    public ClientBuilder builder() {
        var builder = Client.builder(address()).lease(Duration.ofSeconds(60)).timeout(PATIENCE);
        return isClosed ? builder.tokenFile(tokenFile(ADMIN)) : builder;
    }

    /**
     * Runs {@code bramah acl grant} with flags such as {@code "--directory", "/shop"} in a closed cell, and returns the
     * file with the principal's token. It replaces a token that has expired.
     */
    public Path grant(String principal, String... flags) throws IOException, InterruptedException {
        var command = Stream.of("acl", "grant", principal, "--key-file=token.key", "--out=" + tokenFile(principal));
        run(Stream.concat(command, Stream.of(flags)).toArray(String[]::new));
        return tokenFile(principal);
    }

    /** Makes the cell refuse the tokens of a principal, as it does after their expiry, until the next {@link #grant}. */
    public void expireToken(String principal) throws IOException, InterruptedException {
        run("token", "revoke", "--principal", principal);
    }

    private Path tokenFile(String principal) {
        return folder.resolve(principal.replace('/', '_') + ".token");
    }

    /** Ends a client's session without waiting for its work. Its locks are lost, and pass on without a lock-delay. */
    public void expire(Client client) throws InterruptedException {
        Session session = client.awaitSession();
        session.expire("a test has expired it");
        session.endInCell();
    }

    /** Runs the command line against this cell, and returns its output. */
    public String run(String... arguments) throws IOException, InterruptedException {
        Path output = Files.createTempFile(folder, "output", null);
        Path errors = Files.createTempFile(folder, "errors", null);
        Process process = command(arguments)
                .redirectOutput(output.toFile())
                .redirectError(errors.toFile())
                .start();
        try {
            process.getOutputStream().close();
            if (!process.waitFor(PATIENCE.toSeconds(), TimeUnit.SECONDS) || process.exitValue() != 0) {
                throw new IOException(
                        "bramah " + String.join(" ", arguments) + " has failed: " + Files.readString(errors));
            }
            return Files.readString(output);
        } finally {
            process.destroyForcibly();
        }
    }

    /** Kills the replica, and so begins an outage. */
    public void kill() {
        if (replica != null) {
            Threads.uninterruptibly(replica.destroyForcibly()::waitFor);
        }
    }

    /** Starts the replica again, with its data. This does not wait until it serves. */
    public void restart() throws IOException {
        kill();
        ProcessBuilder server = isClosed
                ? closedServer()
                : command("dev", "--token-key-file=token.key", "--port-base=" + port, "--data=data-" + port);
        replica = server.redirectErrorStream(true)
                .redirectOutput(folder.resolve("log").toFile())
                .start();
    }

    private ProcessBuilder closedServer() {
        String peers = "127.0.0.1:" + (port + 1);
        String flags = "server --cell=test --replica=1 --bootstrap --token-key-file=token.key --require-identity"
                + " --bootstrap-admin=%s --data=data-%d --clients-listen=%s --peers-listen=%s --members=1=%4$s/%3$s";
        return command(
                String.format(Locale.ROOT, flags, ADMIN, port, address(), peers).split(" "));
    }

    /** Kills the replica, and deletes its data. Close its clients first. */
    @Override
    public void close() {
        try {
            if (Runtime.getRuntime().removeShutdownHook(atExit)) {
                cleanUp();
            }
        } catch (IllegalStateException exiting) {
            // The hook does the work.
        }
    }

    private void cleanUp() {
        kill();
        try (Stream<Path> files = Files.walk(folder)) {
            for (Path file : files.sorted(Comparator.reverseOrder()).toList()) {
                Files.delete(file);
            }
        } catch (IOException error) {
            throw new UncheckedIOException(error);
        }
    }

    private ProcessBuilder command(String... arguments) {
        Path program = Path.of(System.getenv().getOrDefault("BRAMAH_PROGRAM", "bramah"));
        var command = new ProcessBuilder((program.getParent() == null ? program : program.toAbsolutePath()).toString());
        command.command().addAll(List.of(arguments));
        // The developer's own settings may name a real cell.
        command.environment().keySet().removeIf(name -> name.startsWith("BRAMAH_"));
        command.environment().put("BRAMAH_ADDRESSES", address());
        if (Files.exists(tokenFile(ADMIN)) && isClosed) {
            command.environment().put("BRAMAH_TOKEN_FILE", tokenFile(ADMIN).toString());
        }
        return command.directory(folder.toFile());
    }

    /** The ports are below the ephemeral range, so that no outgoing connection takes those of a killed replica. */
    private static int freePort() throws IOException {
        return ThreadLocalRandom.current()
                .ints(1000, 10_000, 10_999)
                .filter(port -> isFree(port) && isFree(port + 1))
                .findFirst()
                .orElseThrow(() -> new IOException("127.0.0.1 has no free ports from 10000 to 10999"));
    }

    private static boolean isFree(int port) {
        try (var socket = new ServerSocket(port, 1, InetAddress.getLoopbackAddress())) {
            return true;
        } catch (IOException taken) {
            return false;
        }
    }
}
