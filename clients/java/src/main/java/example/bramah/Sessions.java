package example.bramah;

import java.lang.System.Logger.Level;
import java.util.Optional;

/** Keeps a session open, and replaces it when it expires. */
final class Sessions {
    private final Signal changed = new Signal(this);
    private final Thread keeper;
    private Session current;
    private BramahException problem = new BramahException("unavailable", "no replica has answered yet", false);
    private Thread ending;

    Sessions(Replicas replicas, Settings settings) {
        keeper = Threads.start("session", () -> keep(replicas, settings));
    }

    private void keep(Replicas replicas, Settings settings) throws InterruptedException {
        while (!isClosed()) {
            try {
                var session = new Session(replicas, settings);
                if (!publish(session)) {
                    session.endAfterWork();
                    return;
                }
                session.keepAlive();
                if (!isClosed()) {
                    // If an operator has ended it, this lets its locks pass on before its lease is over.
                    Threads.start("end", session::endAfterWork);
                }
            } catch (BramahException failure) {
                Threads.LOG.log(Level.WARNING, "cannot open a session: " + failure.getMessage());
                synchronized (this) {
                    problem = failure;
                    changed.wake();
                }
                changed.await(this::isClosed, Threads.now() + (failure.isTemporary() ? 250 : 2000));
            }
        }
    }

    private synchronized boolean publish(Session session) {
        current = session;
        problem = new BramahException("unavailable", "the last one has expired", false);
        changed.wake();
        return ending == null;
    }

    synchronized boolean isClosed() {
        return ending != null;
    }

    synchronized boolean haveEnded() {
        return ending != null && !ending.isAlive();
    }

    synchronized Optional<Session> current() {
        return Optional.ofNullable(current).filter(session -> !session.hasEnded());
    }

    Session await(double deadline) throws InterruptedException {
        changed.await(() -> isClosed() || current().isPresent() || !problem.isTemporary(), deadline);
        return currentOrFailure();
    }

    private synchronized Session currentOrFailure() {
        if (isClosed()) {
            throw BramahException.closed();
        }
        return current()
                .orElseThrow(() ->
                        new BramahException(problem.code(), "there is no session: " + problem.getMessage(), false));
    }

    /** Returns the thread that ends the session. */
    synchronized Thread close() {
        if (ending == null) {
            Session last = current;
            Optional.ofNullable(last).ifPresent(Session::beginClose);
            ending = Threads.start("end", () -> {
                if (last != null) {
                    last.endAfterWork();
                }
                keeper.interrupt();
            });
            changed.wake();
        }
        return ending;
    }
}
