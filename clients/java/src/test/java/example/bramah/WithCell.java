package example.bramah;

import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;

import java.nio.file.Path;
import java.util.concurrent.Callable;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Timeout;
import org.junit.jupiter.api.io.TempDir;

/** Gives each test a cell and two clients. */
@Timeout(value = 240, threadMode = Timeout.ThreadMode.SEPARATE_THREAD)
abstract class WithCell {
    @TempDir
    Path folder;

    TestCell cell;
    Client client, other;

    @BeforeEach
    void start() throws Exception {
        cell = TestCell.start();
        client = cell.builder().connect();
        other = cell.builder().connect();
    }

    @AfterEach
    void stop() {
        try (var stopped = cell) {
            client.close();
            other.close();
        }
    }

    /** A stall of the machine makes a short attempt fail, which says nothing about the lock. */
    static <T> T answered(Callable<T> attempt) throws Exception {
        while (true) {
            try {
                return attempt.call();
            } catch (BramahException failure) {
                if (!failure.isTemporary()) {
                    throw failure;
                }
            }
        }
    }

    void isRefused(String path) throws Exception {
        assertFalse(answered(() -> other.lock(path).tryLock()));
    }

    void untilWaiters(long count) throws Exception {
        Waiting.until(
                () -> Replicas.json(other.call(new Request("GET", "locks/"))).get("locks").items().stream()
                        .mapToLong(it -> it.get("waiter_count").number())
                        .sum(),
                it -> it == count);
    }

    static String codeOf(Runnable call) {
        return assertThrows(BramahException.class, call::run).code();
    }
}
