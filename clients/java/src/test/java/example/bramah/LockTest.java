package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.time.Duration;
import java.util.List;
import java.util.concurrent.CopyOnWriteArrayList;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.atomic.AtomicInteger;
import java.util.concurrent.locks.LockSupport;
import org.junit.jupiter.api.Test;

class LockTest extends WithCell {
    @Test
    void threadsExcludeEachOtherAndReenterAndLeaveNothing() throws Exception {
        var inside = new AtomicInteger();
        var sequencers = new CopyOnWriteArrayList<Sequencer>();
        Waiting.together(16, () -> {
            DistributedLock lock = client.lock("/orders/größe 7?#/pay").ephemeral();
            for (int round = 0; round < 4; round++) {
                lock.lock();
                assertTrue(client.lock("/orders/größe 7?#/pay").tryLock());
                assertEquals(1, inside.incrementAndGet());
                lock.unlock();
                assertTrue(client.transaction().ifHeld(lock.hold().sequencer()).commit());
                sequencers.add(lock.hold().sequencer());
                inside.decrementAndGet();
                lock.unlock();
            }
            return assertThrows(IllegalMonitorStateException.class, lock::unlock);
        });
        assertEquals(sequencers.stream().sorted().distinct().toList(), sequencers);
        Waiting.until(client.transaction().ifAbsent("/orders")::commit, gone -> gone);
    }

    @Test
    void whoGivesUpLeavesTheQueue() throws Exception {
        try (Hold held = other.lock("/l").tryAcquire(Waiting.PATIENCE).orElseThrow()) {
            assertFalse(answered(() -> client.lock("/l").tryLock(50, TimeUnit.MILLISECONDS)));
            untilWaiters(0);
            Thread waiter = Threads.start("waiter", client.lock("/l")::lockInterruptibly);
            untilWaiters(1);
            waiter.interrupt();
            untilWaiters(0);
        }
    }

    @Test
    void anInterruptOfLockKeepsThePlaceInTheQueue() throws Exception {
        var order = new LinkedBlockingQueue<String>();
        Threads.Job job = () -> {
            client.lock("/l").lock();
            order.add(Thread.currentThread().getName() + " " + Thread.interrupted());
            client.lock("/l").unlock();
        };
        try (Hold held = other.lock("/l").tryAcquire(Waiting.PATIENCE).orElseThrow()) {
            Thread first = Threads.start("first", job);
            Waiting.until(() -> LockSupport.getBlocker(first), Signal.class::isInstance);
            Threads.start("second", job);
            untilWaiters(2);
            first.interrupt();
            Waiting.until(first::isInterrupted, still -> !still);
        }
        assertEquals(List.of("bramah-first true", "bramah-second false"), List.of(order.take(), order.take()));
    }

    @Test
    void sharedHoldersExcludeOnlyAnExclusiveOne() throws Exception {
        client.lock("/l").shared().lock();
        other.lock("/l").shared().tryAcquire(Waiting.PATIENCE).orElseThrow().close();
        isRefused("/l");
        assertThrows(IllegalMonitorStateException.class, client.lock("/l")::lock);
        client.lock("/l").shared().unlock();
        other.lock("/l").tryAcquire(Waiting.PATIENCE).orElseThrow().close();
    }

    @Test
    void aSemaphoreLetsOnlyItsNumberIn() throws Exception {
        DistributedSemaphore uploads = client.semaphore("/uploads", 2);
        try (Hold first = uploads.acquire();
                Hold second = uploads.acquire()) {
            assertTrue(answered(() -> other.semaphore("/uploads", 2).tryAcquire(Duration.ZERO))
                    .isEmpty());
            first.close();
            other.semaphore("/uploads", 2).acquire().close();
            assertTrue(second.isHeld());
        }
        assertThrows(IllegalArgumentException.class, () -> client.semaphore("/uploads", 0));
    }

    @Test
    void aDeletedLockPassesOnOnlyAfterItsHolderHasUnlocked() throws Exception {
        DistributedLock lock = client.lock("/l");
        lock.lock();
        other.delete("/l");
        assertTrue(lock.hold().awaitUntrusted(Waiting.PATIENCE));
        isRefused("/l");
        assertEquals(List.of("lock_lost", "lock_lost"), List.of(codeOf(lock::lock), codeOf(lock::unlock)));
        other.lock("/l").tryAcquire(Duration.ofSeconds(30)).orElseThrow().close();
    }

    @Test
    void closingWaitsForTheWorkOfOtherThreads() throws Exception {
        Threads.start("dies", client.lock("/forgotten")::lock).join();
        DistributedLock lock = client.lock("/l");
        lock.lock();
        var waiter = Waiting.elsewhere(() -> codeOf(lock::lock));
        untilWaiters(1);
        Thread closing = Threads.start("closing", client::close);
        assertEquals("closed", waiter.get());
        assertFalse(lock.hold().isHeld());
        assertTrue(client.transaction()
                .ifHeld(lock.hold().sequencer())
                .set("/result", "done")
                .commit());
        isRefused("/l");
        lock.unlock();
        closing.join();
        assertEquals("closed", codeOf(() -> client.get("/result")));
    }

    @Test
    void aShortWaitFailsInAnOutageAndALongOneGoesOn() throws Exception {
        cell.kill();
        var waiter = Waiting.elsewhere(() -> client.lock("/l").tryAcquire(Waiting.PATIENCE));
        assertEquals("unavailable", codeOf(client.lock("/l")::tryLock));
        cell.restart();
        waiter.get().orElseThrow().close();
    }
}
