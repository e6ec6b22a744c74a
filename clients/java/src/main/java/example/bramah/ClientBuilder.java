package example.bramah;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.Callable;
import java.util.function.Function;
import javax.net.ssl.SSLContext;

/** The settings of a {@link Client}. */
public final class ClientBuilder {
    private final List<String> addresses = new ArrayList<>();
    private boolean fixedAddresses, tls;
    private String cell;
    private PemFiles files = new PemFiles(null, null, null);
    private SSLContext context;
    private Callable<String> token = () -> null;
    private String name = "java (pid " + ProcessHandle.current().pid() + ")";
    private Duration lease = Duration.ofSeconds(12), grace = Duration.ofSeconds(45), timeout = Duration.ofSeconds(10);

    ClientBuilder(String list) {
        for (String given : list.strip().split("[,;\\s]+")) {
            String address = given.replaceAll("^https?://|/$", "");
            if (!Settings.isAddress(address)) {
                throw new IllegalArgumentException("\"" + given + "\" is not HOST:PORT; Java allows no _ in a host");
            }
            tls |= given.startsWith("https://");
            addresses.add(address);
        }
    }

    static ClientBuilder of(Map<String, String> variables) {
        Function<String, Optional<String>> get =
                name -> Optional.ofNullable(variables.get("BRAMAH_" + name)).filter(it -> !it.isBlank());
        if (get.apply("SERVER_NAME").isPresent()) {
            throw new IllegalArgumentException(
                    "BRAMAH_SERVER_NAME is set, but this client verifies the host of each address");
        }
        var builder = new ClientBuilder(get.apply("ADDRESSES").orElse("127.0.0.1:7501,127.0.0.1:7511,127.0.0.1:7521"));
        get.apply("EXPECT_CELL").ifPresent(builder::expectCell);
        get.apply("TOKEN_FILE").map(Path::of).ifPresent(builder::tokenFile);
        get.apply("CA_FILE").map(Path::of).ifPresent(builder::caFile);
        Optional<Path> key = get.apply("CERT_KEY_FILE").map(Path::of);
        Optional<Path> certificate = get.apply("CERT_FILE").map(Path::of);
        if (key.isPresent() && certificate.isEmpty()) {
            throw new IllegalArgumentException("BRAMAH_CERT_KEY_FILE is set without BRAMAH_CERT_FILE");
        }
        certificate.ifPresent(file -> builder.certificate(file, key.orElse(file)));
        return builder;
    }

    /** Uses TLS, and trusts the authorities in this PEM file. All files are read again when they change. */
    public ClientBuilder caFile(Path file) {
        files = new PemFiles(file, files.certificate(), files.key());
        return this;
    }

    /** Uses TLS, and presents a certificate. Both PEM files may be the same, and the key must not be encrypted. */
    public ClientBuilder certificate(Path certificateFile, Path keyFile) {
        files = new PemFiles(files.authority(), certificateFile, keyFile);
        return this;
    }

    /** Uses TLS with your own key stores, in place of files. */
    public ClientBuilder sslContext(SSLContext context) {
        this.context = context;
        return this;
    }

    /** Identifies the client. */
    public ClientBuilder token(String token) {
        this.token = token::strip;
        return this;
    }

    /** Identifies the client by a token in a file, which is read for each request. */
    public ClientBuilder tokenFile(Path file) {
        token = () -> Files.readString(file).replace("\uFEFF", "").strip();
        return this;
    }

    /** Treats a replica of any other cell as a failed address. The default is the cell of the first session. */
    public ClientBuilder expectCell(String name) {
        cell = name;
        return this;
    }

    /** Ignores the addresses that the cell reports, as you need behind a tunnel or a load balancer. */
    public ClientBuilder fixedAddresses() {
        fixedAddresses = true;
        return this;
    }

    /** Sets the name that {@code bramah session ls} shows. */
    public ClientBuilder name(String name) {
        this.name = name;
        return this;
    }

    /** Sets how long the session outlives a dead client: 1 to 60 s, and 12 s by default. */
    public ClientBuilder lease(Duration lease) {
        this.lease = lease;
        return this;
    }

    /** Sets how long the session may be in jeopardy before the client gives it up. The default is 45 s. */
    public ClientBuilder grace(Duration grace) {
        this.grace = grace;
        return this;
    }

    /** Sets the limit for connecting and for each call: at most 5 minutes, and 10 s by default. */
    public ClientBuilder timeout(Duration timeout) {
        // The cell recognises the retry of a write for ten minutes.
        if (timeout.toMillis() <= 0 || timeout.toSeconds() > 300) {
            throw new IllegalArgumentException("the timeout is " + timeout + ", but must be from 1 ms to 5 minutes");
        }
        this.timeout = timeout;
        return this;
    }

    /** Opens a session, or fails after the timeout. */
    public Client connect() {
        Client client = build();
        try {
            client.awaitSession();
            return client;
        } catch (RuntimeException error) {
            client.close();
            throw error;
        }
    }

    /** Returns at once, and connects in the background, so that a service can start during an outage. */
    public Client build() {
        boolean usesTls = tls || context != null || !files.version().isEmpty();
        return new Client(new Settings(
                addresses.stream().distinct().toList(),
                fixedAddresses,
                cell,
                usesTls,
                files,
                context,
                token,
                name,
                lease,
                grace,
                timeout));
    }
}
