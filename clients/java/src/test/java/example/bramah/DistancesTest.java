package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;

import java.util.List;
import java.util.Map;
import java.util.Set;
import java.util.stream.Collectors;
import java.util.stream.IntStream;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;

class DistancesTest {
    private final Map<String, Double> away = Map.of("a", 8.0, "b", 10.0, "c", 30.0, "dead", Threads.NEVER);
    private final Distances distances = new Distances(away::get);

    private Set<String> choicesFrom(String current) {
        return Stream.generate(() -> distances.nearest(current, List.copyOf(away.keySet())))
                .limit(100)
                .collect(Collectors.toSet());
    }

    @Test
    void onlyAFarReplicaIsLeftForAnyNearOne() {
        assertEquals(Set.of("a", "b"), choicesFrom("c"));
        assertEquals(Set.of("b"), choicesFrom("b"));
    }

    @Test
    void surveysGetRarer() {
        var seconds = IntStream.range(0, 100).filter(second -> distances.beginSurvey("c", second * 1e3));
        assertEquals(List.of(10, 20, 40, 80), seconds.boxed().toList());
    }
}
