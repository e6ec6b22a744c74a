package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.io.ByteArrayInputStream;
import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.security.GeneralSecurityException;
import java.security.KeyFactory;
import java.security.KeyStore;
import java.security.cert.Certificate;
import java.security.cert.CertificateFactory;
import java.security.spec.PKCS8EncodedKeySpec;
import java.util.ArrayList;
import java.util.Base64;
import java.util.List;
import java.util.Objects;
import java.util.regex.Pattern;
import java.util.stream.Stream;
import javax.net.ssl.KeyManagerFactory;
import javax.net.ssl.SSLContext;
import javax.net.ssl.TrustManagerFactory;

/** The files for TLS. Each may be null. */
record PemFiles(Path authority, Path certificate, Path key) {
    /** Changes when one of the files does. */
    List<Long> version() {
        return Stream.of(authority, certificate, key)
                .filter(Objects::nonNull)
                .map(file -> file.toFile().lastModified())
                .toList();
    }

    SSLContext load() throws IOException, GeneralSecurityException {
        KeyStore roots = emptyStore(), own = emptyStore();
        if (authority != null) {
            for (Certificate root : chain(authority)) {
                roots.setCertificateEntry("root-" + roots.size(), root);
            }
        }
        if (certificate != null) {
            Certificate[] chain = chain(certificate);
            var factory = KeyFactory.getInstance(chain[0].getPublicKey().getAlgorithm());
            var encoded = new PKCS8EncodedKeySpec(privateKey(chain[0]));
            own.setKeyEntry("own", factory.generatePrivate(encoded), new char[0], chain);
        }
        var trust = TrustManagerFactory.getInstance(TrustManagerFactory.getDefaultAlgorithm());
        trust.init(authority == null ? null : roots);
        var keys = KeyManagerFactory.getInstance(KeyManagerFactory.getDefaultAlgorithm());
        keys.init(own, new char[0]);
        var context = SSLContext.getInstance("TLS");
        context.init(keys.getKeyManagers(), trust.getTrustManagers(), null);
        return context;
    }

    private byte[] privateKey(Certificate own) throws IOException {
        List<byte[]> traditional = find(key, "(?:EC|RSA) PRIVATE KEY");
        return traditional.isEmpty()
                ? blocks(key, "PRIVATE KEY").get(0)
                : Pkcs8.wrap(traditional.get(0), own.getPublicKey());
    }

    private static KeyStore emptyStore() throws IOException, GeneralSecurityException {
        var store = KeyStore.getInstance("JKS");
        store.load(null, null);
        return store;
    }

    private static Certificate[] chain(Path file) throws IOException, GeneralSecurityException {
        var chain = new ArrayList<Certificate>();
        for (byte[] block : blocks(file, "CERTIFICATE")) {
            chain.add(CertificateFactory.getInstance("X.509").generateCertificate(new ByteArrayInputStream(block)));
        }
        return chain.toArray(Certificate[]::new);
    }

    private static List<byte[]> find(Path file, String label) throws IOException {
        var found = Pattern.compile("-----BEGIN " + label + "-----([^-]*)-----END")
                .matcher(new String(Files.readAllBytes(file), UTF_8));
        return found.results()
                .map(it -> Base64.getMimeDecoder().decode(it.group(1)))
                .toList();
    }

    private static List<byte[]> blocks(Path file, String label) throws IOException {
        List<byte[]> blocks = find(file, label);
        if (blocks.isEmpty()) {
            throw new IOException(
                    file + " has no \"BEGIN " + label + "\"; use PEM in UTF-8, and a key without a password");
        }
        return blocks;
    }
}
