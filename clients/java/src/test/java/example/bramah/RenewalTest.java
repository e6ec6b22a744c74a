package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;

import java.io.IOException;
import java.nio.file.Files;
import java.nio.file.Path;
import java.util.List;
import java.util.Locale;
import java.util.stream.Stream;
import org.junit.jupiter.api.DynamicTest;
import org.junit.jupiter.api.TestFactory;

class RenewalTest {
    @TestFactory
    Stream<DynamicTest> theSharedVectors() throws IOException {
        List<Json> cases =
                Json.parse(Files.readString(Path.of("../renewal.json"))).items();
        assertFalse(cases.isEmpty());
        return cases.stream()
                .map(it -> DynamicTest.dynamicTest(
                        it.get("name").text(), () -> run(it.get("steps").items())));
    }

    private static void run(List<Json> steps) {
        var renewal = new Renewal();
        for (Json step : steps) {
            long now = step.get("at").number();
            String input = step.get("input").text();
            switch (input) {
                case "opened" ->
                    renewal.opened(step.get("sent").number(), step.get("lease").number(), now);
                case "lease" -> renewal.granted(step.get("lease").number());
                case "closed" -> renewal.closed();
                case "failed" -> renewal.failed();
                case "heard" -> renewal.heard();
                case "busy", "idle" -> renewal.isBusy = input.equals("busy");
                case "upload" -> renewal.uploaded(step.get("bytes").number(), now);
                default -> assertEquals("tick", input);
            }
            String action =
                    renewal.step(now, false).name().toLowerCase(Locale.ROOT).replace("none", "");
            long wake = step.get("wake").value() == null
                    ? Long.MAX_VALUE
                    : step.get("wake").number();
            assertEquals(
                    List.of(
                            step.get("action").text(),
                            step.get("valid_until").number(),
                            wake,
                            step.get("search").isTrue()),
                    List.of(
                            action,
                            Math.round(Math.max(renewal.validUntil, 0)),
                            Math.round(renewal.nextStepAt(now)),
                            now >= renewal.searchAt()),
                    step.toString());
        }
    }
}
