package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.util.ArrayList;
import java.util.List;
import java.util.Map;

/** Changes that are made together, exactly once, if all guards hold. Missing directories are created. */
public final class Transaction {
    private final Client client;
    private final List<Object> guards = new ArrayList<>(), operations = new ArrayList<>();

    Transaction(Client client) {
        this.client = client;
    }

    private Transaction add(List<Object> list, String name, Object arguments) {
        list.add(Map.of(name, arguments));
        return this;
    }

    /** Requires that the lock is still held under this sequencer. */
    public Transaction ifHeld(Sequencer sequencer) {
        return add(guards, "held", sequencer.toString());
    }

    /** Requires that the node exists. */
    public Transaction ifExists(String path) {
        return add(guards, "exists", path);
    }

    /** Requires that the node does not exist. */
    public Transaction ifAbsent(String path) {
        return add(guards, "absent", path);
    }

    /** Requires that the file has this {@link Contents#generation}. */
    public Transaction ifGeneration(String path, long generation) {
        return add(guards, "generation", Map.of("path", path, "is", generation));
    }

    /** Requires that the counter has this value. */
    public Transaction ifCounter(String path, long value) {
        return add(guards, "counter", Map.of("path", path, "is", "equal", "value", value));
    }

    /** Writes a file. */
    public Transaction set(String path, String text) {
        return add(operations, "set", Map.of("path", path, "contents", text));
    }

    /** Adds to a counter. */
    public Transaction increment(String path, long delta) {
        return add(operations, "increment", Map.of("path", path, "by", delta));
    }

    /** Deletes a node, which must exist and have no children. */
    public Transaction delete(String path) {
        return add(operations, "delete", Map.of("path", path));
    }

    /** Returns whether the guards held. If not, nothing has changed. */
    public boolean commit() {
        byte[] body = Json.write(Map.of("if", guards, "then", operations)).getBytes(UTF_8);
        return Replicas.json(client.call(
                        new Request("POST", "transactions").body(body).once()))
                .get("held")
                .isTrue();
    }
}
