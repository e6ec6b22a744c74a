package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.net.URLEncoder;
import java.util.Map;
import java.util.UUID;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.ConcurrentHashMap;

/** A request of the HTTP API, which can be sent to any replica. */
final class Request {
    final String method;
    final Map<String, String> headers = new ConcurrentHashMap<>();
    String target;
    byte[] body = {};
    /** The latest attempt to send it, which goes on if its caller is interrupted. */
    volatile CompletableFuture<?> attempt = CompletableFuture.completedFuture(null);

    Request(String method, String route) {
        this.method = method;
        target = "/v1/" + route;
    }

    Request(String method, String route, String path) {
        this(method, route + encode(path).replace("%2F", "/"));
        if (!path.startsWith("/")) {
            throw new IllegalArgumentException("the path \"" + path + "\" must begin with /");
        }
    }

    private static String encode(String text) {
        return URLEncoder.encode(text, UTF_8).replace("+", "%20");
    }

    Request with(String name, Object value) {
        target += (target.contains("?") ? "&" : "?") + name + "=" + encode(value.toString());
        return this;
    }

    Request header(String name, Object value) {
        headers.put(name, value.toString());
        return this;
    }

    Request body(byte[] bytes) {
        body = bytes;
        return this;
    }

    /** Makes a write take effect once, however often it is sent. */
    Request once() {
        return header("Idempotency-Key", UUID.randomUUID());
    }
}
