package example.bramah;

import java.util.ArrayList;
import java.util.List;

/** The "Renewal" of docs/protocol.md. Call {@link #step} after the inputs. It has no I/O and no clock. */
final class Renewal {
    enum Action {
        NONE,
        KEEP_ALIVE,
        LEAVE_SILENT,
        LEAVE_OVERDUE
    }

    /** When a keep-alive was sent, and the shortest lease that was granted since. */
    private record Unanswered(double sent, double shortest) {}

    private static final double NEVER = Threads.NEVER;
    private static final double MAX_SILENCE = 2500;
    private static final double LAST_LOOK = 100;

    private final List<Unanswered> queue = new ArrayList<>();
    private double length, limit, lastSent, failingSince, silentSince, suspectedAt, uploadedAt, allowance;
    double validUntil = -NEVER;
    boolean isBusy;

    Renewal() {
        closed();
    }

    void closed() {
        queue.clear();
        length = limit = lastSent = failingSince = silentSince = suspectedAt = uploadedAt = NEVER;
        allowance = 0;
        isBusy = false;
    }

    void opened(double sent, double lease, double now) {
        closed();
        limit = Math.min(Math.max(10 * (now - sent), 900), MAX_SILENCE);
        sent(sent);
        granted(lease);
    }

    void heard() {
        silentSince = suspectedAt = NEVER;
    }

    void granted(double lease) {
        heard();
        queue.replaceAll(it -> new Unanswered(it.sent, Math.min(it.shortest, lease)));
        if (isWaiting()) {
            Unanswered oldest = queue.remove(0);
            length = oldest.shortest;
            validUntil = Math.max(validUntil, oldest.sent + length - length / 50);
            failingSince = NEVER;
            allowance = oldest.sent >= uploadedAt ? 0 : allowance;
        }
    }

    void failed() {
        heard();
        if (isWaiting()) {
            double sent = queue.remove(queue.size() - 1).sent;
            failingSince = failingSince == NEVER ? sent : failingSince;
        }
    }

    void uploaded(long bytes, double now) {
        if (bytes >= 32768) {
            allowance = Math.max(allowance, 1000 * (bytes / 32768));
            uploadedAt = now;
        }
    }

    /** Returns what to do now, and assumes that it is done. With {@code hurry}, the next keep-alive is due at once. */
    Action step(double now, boolean hurry) {
        if (isBusy || isWaiting()) {
            silentSince = Math.min(silentSince, now);
        } else {
            heard();
        }
        if (now >= Math.min(overdueAt(), suspectedAt + LAST_LOOK)) {
            Action verdict = now >= overdueAt() ? Action.LEAVE_OVERDUE : Action.LEAVE_SILENT;
            closed();
            return verdict;
        }
        boolean isDue = now >= keepAliveAt() || hurry && !isWaiting();
        if (isDue) {
            sent(now);
            silentSince = Math.min(silentSince, now);
        }
        suspectedAt = now >= silentAt() ? Math.min(suspectedAt, now) : suspectedAt;
        return isDue ? Action.KEEP_ALIVE : Action.NONE;
    }

    double nextStepAt(double now) {
        double silence = suspectedAt == NEVER ? silentAt() : suspectedAt + LAST_LOOK;
        return Math.min(Math.min(keepAliveAt(), overdueAt()), Math.min(silence, searchAt() > now ? searchAt() : NEVER));
    }

    double searchAt() {
        return failingSince + MAX_SILENCE;
    }

    private boolean isWaiting() {
        return !queue.isEmpty();
    }

    private void sent(double now) {
        queue.add(new Unanswered(now, NEVER));
        lastSent = now;
    }

    private double oldestSent() {
        return isWaiting() ? queue.get(0).sent : NEVER;
    }

    private double keepAliveAt() {
        double early = Math.min(failingSince == NEVER ? NEVER : lastSent + 250, silentSince + 0.4 * limit);
        return Math.min(lastSent + length / 3, isWaiting() ? NEVER : early);
    }

    private double silentAt() {
        return Math.max(silentSince + Math.min(limit + allowance, Math.max(limit, length / 2)), oldestSent() + 700);
    }

    private double overdueAt() {
        return Math.min(oldestSent(), failingSince) + Math.max(length * 2 / 3, MAX_SILENCE);
    }
}
