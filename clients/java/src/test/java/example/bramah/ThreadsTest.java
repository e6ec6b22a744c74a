package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.util.List;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.ExecutorService;
import java.util.concurrent.Executors;
import java.util.concurrent.ForkJoinPool;
import java.util.concurrent.Future;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

/** The application's own threads do not hold up the client. */
class ThreadsTest extends WithCell {
    @Test
    void theClientWorksWhileTheCommonPoolIsOccupied() throws Exception {
        int workers = ForkJoinPool.getCommonPoolParallelism();
        assertTrue(workers > 1, "with one worker, the JDK avoids the common pool by itself");
        var occupied = new CountDownLatch(workers);
        var done = new CountDownLatch(1);
        for (int worker = 0; worker < workers; worker++) {
            ForkJoinPool.commonPool().execute(() -> {
                occupied.countDown();
                Threads.run(done::await);
            });
        }
        occupied.await();
        try (Hold hold = client.lock("/l").tryAcquire(Waiting.PATIENCE).orElseThrow()) {
            Session session = client.awaitSession();
            double before = session.validUntil();
            session.askSoon();
            Waiting.until(session::validUntil, after -> after > before);
        } finally {
            done.countDown();
        }
    }

    /** The threads are virtual from Java 21 on, and there are more of them than the JVM has carriers. */
    @Test
    void manyThreadsWaitForOneLock() throws Exception {
        String factory = Runtime.version().feature() >= 21 ? "newVirtualThreadPerTaskExecutor" : "newCachedThreadPool";
        var threads = (ExecutorService) Executors.class.getMethod(factory).invoke(null);
        int count = Integer.getInteger("waiters", 300);
        DistributedLock lock = client.lock("/l");
        lock.lock();
        List<Future<Sequencer>> waiters = Stream.generate(() -> threads.submit(() -> turn(lock)))
                .limit(count)
                .toList();
        untilWaiters(count);
        assertEquals("runs", threads.submit(() -> "runs").get());
        lock.unlock();
        for (Future<Sequencer> waiter : waiters) {
            waiter.get();
        }
        assertEquals(count + 2, turn(lock).generation());
        threads.shutdown();
    }

    private static Sequencer turn(DistributedLock lock) {
        lock.lock();
        try {
            return lock.hold().sequencer();
        } finally {
            lock.unlock();
        }
    }
}
