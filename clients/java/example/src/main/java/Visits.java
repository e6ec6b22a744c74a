import example.bramah.Client;
import example.bramah.DistributedLock;

/** Counts a visit, and writes a file under a lock. */
public final class Visits {
    public static void main(String[] arguments) {
        String addresses = System.getenv().getOrDefault("BRAMAH_ADDRESSES", "localhost:7501");
        try (Client client = Client.builder(addresses).connect()) {
            System.out.println("visitor " + client.increment("/visits", 1));
            DistributedLock lock = client.lock("/jobs/backup");
            lock.lock();
            try {
                client.transaction()
                        .ifHeld(lock.hold().sequencer())
                        .set("/jobs/last", "done")
                        .commit();
            } finally {
                lock.unlock();
            }
        }
    }
}
