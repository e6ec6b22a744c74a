package example.bramah;

import java.util.List;
import java.util.Set;

/** A call has failed. The client has already retried it, as far as that is safe and its timeout allows. */
public final class BramahException extends RuntimeException {
    private static final long serialVersionUID = 1;
    private static final Set<String> TEMPORARY = Set.of("unavailable", "deadline_exceeded", "overloaded", "too_many");

    private final String code;
    final String reason;
    private final boolean mayHaveBeenDone;

    BramahException(String code, String message, boolean mayHaveBeenDone) {
        this(code, "", message, mayHaveBeenDone);
    }

    BramahException(String code, String reason, String message, boolean mayHaveBeenDone) {
        super(message);
        this.reason = reason;
        this.code = code;
        this.mayHaveBeenDone = mayHaveBeenDone;
    }

    static BramahException closed() {
        return new BramahException("closed", "the client is closed", false);
    }

    static BramahException interrupted(boolean mayHaveBeenDone) {
        Thread.currentThread().interrupt();
        return new BramahException("interrupted", "the thread was interrupted", mayHaveBeenDone);
    }

    /** A body that is no problem of the HTTP API comes from something in between, and so proves nothing. */
    static BramahException of(int status, String body) {
        if (body.startsWith("this port speaks TLS only")) {
            return new BramahException("unavailable", "this port speaks TLS only: give its authority to caFile", false);
        }
        Json problem = Json.parse(body);
        String code = problem.get("code").text();
        return code.isEmpty()
                ? new BramahException("unavailable", "the status is " + status, true)
                : new BramahException(
                        code,
                        problem.get("reason").text(),
                        problem.get("detail").text(),
                        problem.get("may_have_been_done").isTrue());
    }

    /**
     * A code of the HTTP API, such as {@code not_found} or {@code unavailable}, or one of the client's own:
     * {@code lock_lost}, {@code closed} and {@code interrupted}.
     */
    public String code() {
        return code;
    }

    /** If this is false, the call certainly changed nothing. */
    public boolean mayHaveBeenDone() {
        return mayHaveBeenDone;
    }

    /** Whether the cell was unreachable or overloaded. */
    public boolean isTemporary() {
        return TEMPORARY.contains(code);
    }

    boolean is(String... codes) {
        return List.of(codes).contains(code);
    }
}
