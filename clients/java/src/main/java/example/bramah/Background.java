package example.bramah;

import java.lang.System.Logger.Level;
import java.util.concurrent.Callable;
import java.util.concurrent.CompletableFuture;
import java.util.concurrent.Executor;
import java.util.concurrent.Executors;
import java.util.concurrent.FutureTask;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.concurrent.ScheduledThreadPoolExecutor;
import java.util.concurrent.ThreadPoolExecutor;
import java.util.concurrent.TimeUnit;
import java.util.concurrent.TimeoutException;

/**
 * The client's own thread pools. The JVM's common pool will not do, because a parallel stream of the application would
 * hold up the keep-alives there.
 *
 * <p>Work is handed over under a monitor. That keeps a virtual thread on its carrier while it uses the locks of a pool, so
 * that no keep-alive queues behind a thread that cannot run.
 */
final class Background {
    private static final Executor POOL = Executors.newCachedThreadPool(job -> Threads.daemon("request", job));
    private static final ScheduledThreadPoolExecutor TIMER =
            new ScheduledThreadPoolExecutor(1, job -> Threads.daemon("timer", job));

    static {
        TIMER.setRemoveOnCancelPolicy(true);
        endIdleThreads(TIMER);
    }

    private Background() {}

    /** Starts the work at once. Cancelling the result interrupts it. */
    static synchronized <T> CompletableFuture<T> call(Callable<T> work) {
        var result = new CompletableFuture<T>();
        var task = new FutureTask<>(work) {
            @Override
            protected void set(T value) {
                super.set(value);
                result.complete(value);
            }

            @Override
            protected void setException(Throwable error) {
                super.setException(error);
                result.completeExceptionally(error);
            }
        };
        result.whenComplete((value, error) -> task.cancel(true));
        POOL.execute(task);
        return result;
    }

    /** Starts the work at once. After the timeout it is interrupted, and fails with a {@link TimeoutException}. */
    static synchronized <T> CompletableFuture<T> call(long timeout, Callable<T> work) {
        CompletableFuture<T> result = call(work);
        var alarm = TIMER.schedule(
                () -> result.completeExceptionally(new TimeoutException()), timeout, TimeUnit.MILLISECONDS);
        result.whenComplete((value, error) -> alarm.cancel(false));
        return result;
    }

    /** Logs without waiting for the application's log handlers, which its own threads may occupy. */
    static synchronized void log(Level level, String message) {
        POOL.execute(() -> Threads.LOG.log(level, message));
    }

    /** Returns a pool that runs so many jobs at a time, and needs no shutdown. */
    static Executor pool(String name, int threads) {
        var pool = new ThreadPoolExecutor(
                threads, threads, 0, TimeUnit.SECONDS, new LinkedBlockingQueue<>(), job -> Threads.daemon(name, job));
        endIdleThreads(pool);
        return job -> {
            synchronized (pool) {
                pool.execute(job);
            }
        };
    }

    private static void endIdleThreads(ThreadPoolExecutor pool) {
        pool.setKeepAliveTime(1, TimeUnit.MINUTES);
        pool.allowCoreThreadTimeOut(true);
    }
}
