package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import example.bramah.shedlock.BramahLockProvider;
import java.time.Clock;
import java.time.Duration;
import java.time.Instant;
import java.time.ZoneOffset;
import java.util.Optional;
import java.util.concurrent.atomic.AtomicInteger;
import net.javacrumbs.shedlock.core.ClockProvider;
import net.javacrumbs.shedlock.core.LockConfiguration;
import net.javacrumbs.shedlock.core.SimpleLock;
import org.junit.jupiter.api.AfterEach;
import org.junit.jupiter.api.BeforeEach;
import org.junit.jupiter.api.Test;

class ShedLockTest extends WithCell {
    private static final Duration AT_MOST = Duration.ofMinutes(10);
    private static final Duration AT_LEAST = Duration.ofMinutes(1);
    private static final String FILE = "/tasks/report";

    private BramahLockProvider own, rival;

    @BeforeEach
    void providers() {
        own = new BramahLockProvider(client, "/tasks");
        rival = new BramahLockProvider(other, "/tasks").withTakeOver();
        pass(Duration.ZERO);
    }

    @AfterEach
    void realClock() {
        ClockProvider.setClock(Clock.systemUTC());
    }

    private static void pass(Duration time) {
        ClockProvider.setClock(Clock.fixed(ClockProvider.now().plus(time), ZoneOffset.UTC));
    }

    private static Optional<SimpleLock> attempt(BramahLockProvider provider, Duration atLeast) throws Exception {
        return answered(() -> provider.lock(new LockConfiguration(ClockProvider.now(), "report", AT_MOST, atLeast)));
    }

    private static SimpleLock begin(BramahLockProvider provider, Duration atLeast) throws Exception {
        return Waiting.until(() -> attempt(provider, atLeast), Optional::isPresent)
                .get();
    }

    private void rivalIsExcluded() throws Exception {
        assertTrue(attempt(rival, Duration.ZERO).isEmpty());
    }

    @Test
    void aTaskOutlastsItsSessionAndEndsAtItsMinimumEvenIfInterrupted() throws Exception {
        SimpleLock run = begin(own, AT_LEAST);
        pass(AT_LEAST);
        cell.expire(client);
        rivalIsExcluded();
        SimpleLock longer = run.extend(AT_MOST, AT_LEAST).orElseThrow();
        Thread.currentThread().interrupt();
        longer.unlock();
        assertTrue(Thread.interrupted());
        rivalIsExcluded();
        pass(AT_LEAST);
        begin(rival, Duration.ZERO);
    }

    @Test
    void byDefaultASlowTaskExcludesOthersWhileItsSessionLasts() throws Exception {
        SimpleLock run = begin(own, Duration.ZERO);
        pass(AT_MOST);
        rivalIsExcluded();
        cell.expire(client);
        begin(rival, Duration.ZERO);
        assertEquals("lock_lost", codeOf(run::unlock));
    }

    @Test
    void aTaskThatWasTakenOverLeavesItsSuccessorAlone() throws Exception {
        SimpleLock slow = begin(own.withTakeOver(), Duration.ZERO);
        pass(AT_MOST.minusMillis(1));
        rivalIsExcluded();
        pass(Duration.ofMillis(1));
        begin(rival, Duration.ZERO);
        slow.unlock();
        rivalIsExcluded();
        assertThrows(IllegalStateException.class, () -> slow.extend(AT_MOST, AT_LEAST));
    }

    @Test
    void anExtensionSpendsTheLockAndComesTooLateAfterItsTime() throws Exception {
        SimpleLock first = begin(own.withTakeOver(), Duration.ZERO);
        SimpleLock second = first.extend(AT_MOST.multipliedBy(2), Duration.ZERO).orElseThrow();
        assertThrows(IllegalStateException.class, first::unlock);
        assertThrows(IllegalStateException.class, () -> first.extend(AT_MOST, AT_LEAST));
        pass(AT_MOST);
        rivalIsExcluded();
        pass(AT_MOST);
        other.lock(FILE).tryAcquire(Waiting.PATIENCE).orElseThrow().close();
        assertTrue(second.extend(AT_MOST, AT_LEAST).isEmpty());
        begin(rival, Duration.ZERO);
    }

    @Test
    void contendersRunOneAtATime() throws Exception {
        var inside = new AtomicInteger();
        Waiting.together(8, () -> {
            SimpleLock run = begin(rival, Duration.ZERO);
            assertEquals(1, inside.incrementAndGet());
            client.increment("/runs", 1);
            inside.decrementAndGet();
            run.unlock();
            return run;
        });
        assertEquals(8, client.counter("/runs"));
    }

    /** The adapter of 0.1.1 holds the file's lock during a run, and starts none before the time in the file. */
    @Test
    void theReleasedAdapterAndThisOneExcludeEachOther() throws Exception {
        try (Hold released = client.lock(FILE).tryAcquire(Waiting.PATIENCE).orElseThrow()) {
            client.set(FILE, ClockProvider.now().toString());
            rivalIsExcluded();
        }
        begin(rival, Duration.ZERO);
        assertEquals(
                ClockProvider.now().plus(AT_MOST),
                Instant.parse(client.get(FILE).orElseThrow().text()));
    }
}
