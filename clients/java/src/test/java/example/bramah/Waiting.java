package example.bramah;

import java.time.Duration;
import java.util.ArrayList;
import java.util.List;
import java.util.concurrent.Callable;
import java.util.concurrent.Future;
import java.util.concurrent.FutureTask;
import java.util.function.Predicate;
import java.util.stream.Stream;

/** Waits for conditions and for other threads. */
final class Waiting {
    static final Duration PATIENCE = Duration.ofSeconds(120);

    private Waiting() {}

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
