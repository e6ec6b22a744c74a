package example.bramah;

import java.util.ArrayList;
import java.util.Collections;
import java.util.HashMap;
import java.util.List;
import java.util.Map;
import java.util.concurrent.ConcurrentHashMap;
import java.util.function.ToDoubleFunction;

/** Finds a replica that is nearer than the current one. */
final class Distances {
    /** A replica is near if its round trip exceeds the shortest by at most a quarter and this time. */
    private static final double TOLERANCE = 5;

    private static final int SAMPLES = 4;
    private static final double FIRST_PAUSE = 10_000;
    private static final double LONGEST_PAUSE = 600_000;

    private final ToDoubleFunction<String> roundTrip;
    /** The shortest round trip ever seen to each address, because load only lengthens one. */
    private final Map<String, Double> shortest = new ConcurrentHashMap<>();

    private String staysAt;
    private double since;
    private double due;

    /** The round trip to an address that does not answer is infinite. */
    Distances(ToDoubleFunction<String> roundTrip) {
        this.roundTrip = roundTrip;
    }

    /** Returns whether one is due. They get rarer while the client stays at an address. */
    synchronized boolean beginSurvey(String current, double now) {
        if (!current.equals(staysAt)) {
            staysAt = current;
            since = now;
            due = now + FIRST_PAUSE;
        }
        if (now < due || shortest.getOrDefault(current, Threads.NEVER) <= TOLERANCE) {
            return false;
        }
        due = now + Math.min(now - since, LONGEST_PAUSE);
        return true;
    }

    /** Returns one of the nearest addresses that answer; the current one, if that is among them. */
    String nearest(String current, List<String> addresses) {
        shortest.keySet().retainAll(addresses);
        double own = measure(current);
        if (own <= TOLERANCE || own == Threads.NEVER) {
            return current;
        }
        var times = new HashMap<>(Map.of(current, own));
        addresses.forEach(address -> times.computeIfAbsent(address, this::measure));
        double limit = Collections.min(times.values()) * 1.25 + TOLERANCE;
        times.values().removeIf(time -> time > limit);
        var near = new ArrayList<>(times.keySet());
        Collections.shuffle(near);
        return own <= limit ? current : near.get(0);
    }

    private double measure(String address) {
        double best = Threads.NEVER;
        for (int sample = 0; sample < SAMPLES && best > TOLERANCE; sample++) {
            double took = roundTrip.applyAsDouble(address);
            if (took == Threads.NEVER) {
                return took;
            }
            best = shortest.merge(address, took, Math::min);
        }
        return best;
    }
}
