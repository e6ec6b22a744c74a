package example.bramah;

import java.time.Duration;
import java.util.concurrent.ThreadLocalRandom;
import java.util.function.BooleanSupplier;

/** The clock and the background threads. Times are milliseconds, and infinity stands for never. */
final class Threads {
    static final double NEVER = Double.POSITIVE_INFINITY;
    static final System.Logger LOG = System.getLogger("bramah");

    private Threads() {}

    static double now() {
        return System.nanoTime() / 1e6;
    }

    static double after(Duration time) {
        return now() + time.getSeconds() * 1e3 + time.getNano() / 1e6;
    }

    static long left(double deadline) {
        return (long) Math.max(1, Math.ceil(deadline - now()));
    }

    /** Waits on a monitor that the caller holds, and returns the condition. The application's threads use a {@link Signal}. */
    static boolean await(Object monitor, BooleanSupplier condition, double deadline) throws InterruptedException {
        while (!condition.getAsBoolean() && now() < deadline) {
            monitor.wait(left(deadline));
        }
        return condition.getAsBoolean();
    }

    static void backOff(int failures) throws InterruptedException {
        long longest = Math.min(500, 10L << Math.min(failures, 6));
        Thread.sleep(ThreadLocalRandom.current().nextLong(longest / 2, longest));
    }

    interface Job {
        void run() throws InterruptedException;
    }

    static Thread start(String name, Job job) {
        Thread thread = daemon(name, () -> run(job));
        thread.start();
        return thread;
    }

    static Thread daemon(String name, Runnable job) {
        var thread = new Thread(job, "bramah-" + name);
        thread.setDaemon(true);
        return thread;
    }

    /** Runs a job that an interrupt ends. */
    static void run(Job job) {
        try {
            job.run();
        } catch (InterruptedException stopped) {
            Thread.currentThread().interrupt();
        }
    }

    /** Repeats a job that is interrupted, and keeps the interrupt for the caller. */
    static void uninterruptibly(Job job) {
        boolean wasInterrupted = false;
        try {
            while (true) {
                try {
                    job.run();
                    return;
                } catch (InterruptedException postponed) {
                    wasInterrupted = true;
                }
            }
        } finally {
            if (wasInterrupted) {
                Thread.currentThread().interrupt();
            }
        }
    }
}
