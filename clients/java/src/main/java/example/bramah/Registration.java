package example.bramah;

import static java.nio.charset.StandardCharsets.UTF_8;

import java.lang.System.Logger.Level;

/** An instance that exists while its client does. It is registered again if the session expires. */
public final class Registration implements AutoCloseable {
    private final Client client;
    private final String path;
    private final Thread keeper;

    Registration(Client client, String path, Instance instance) {
        this.client = client;
        this.path = path;
        var request = new Request("PUT", "services", path)
                .body(Json.write(instance.fields()).getBytes(UTF_8));
        Session first = client.awaitSession();
        client.call(first.own(request));
        keeper = Threads.start("registration", () -> keep(first, request));
    }

    private void keep(Session registeredIn, Request request) throws InterruptedException {
        while (!client.sessions.isClosed()) {
            synchronized (registeredIn) {
                Threads.await(registeredIn, registeredIn::hasEnded, Threads.NEVER);
            }
            try {
                Session next = client.sessions.await(Threads.NEVER);
                next.replicas.call(next.own(request), client.deadline());
                registeredIn = next;
            } catch (BramahException failure) {
                Threads.LOG.log(
                        failure.is("closed") ? Level.DEBUG : Level.WARNING,
                        "cannot register " + path + " again: " + failure.getMessage());
                Thread.sleep(1000);
            }
        }
    }

    /** Removes the instance, unless another process has registered the same ID since. */
    @Override
    public void close() {
        keeper.interrupt();
        Threads.uninterruptibly(keeper::join);
        client.sessions
                .current()
                .ifPresent(session -> client.find(session.own(new Request("DELETE", "services", path))));
    }
}
