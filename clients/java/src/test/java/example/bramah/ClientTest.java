package example.bramah;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertFalse;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import java.nio.file.Files;
import java.nio.file.Path;
import java.time.Duration;
import java.util.List;
import java.util.Map;
import java.util.Optional;
import java.util.concurrent.CountDownLatch;
import java.util.concurrent.LinkedBlockingQueue;
import java.util.stream.IntStream;
import org.junit.jupiter.api.Test;

class ClientTest extends WithCell {
    @Test
    void textAndNumbersArriveUnchanged() {
        String text = "\"ü\"\\\n\t\0 😀 : , ]";
        assertTrue(client.transaction()
                .ifAbsent("/a/f")
                .set("/a/f", text)
                .increment("/n", Long.MAX_VALUE - 1)
                .commit());
        assertEquals(text, Json.parse(Json.write(List.of(text))).items().get(0).text());
        Contents file = client.get("/a/f").orElseThrow();
        assertEquals(text, file.text());
        assertEquals(Long.MAX_VALUE, client.increment("/n", 1));
        assertEquals("out_of_range", codeOf(() -> client.increment("/n", 1)));
        assertFalse(client.transaction()
                .ifGeneration("/a/f", file.generation() + 1)
                .delete("/n")
                .commit());
        assertTrue(client.transaction()
                .ifExists("/a/f")
                .ifCounter("/n", Long.MAX_VALUE)
                .delete("/n")
                .commit());
        assertEquals(0, client.counter("/n"));
    }

    @Test
    void anElectionARegistrationAndAWatchGoOnInTheNextSession() throws Exception {
        var terms = new LinkedBlockingQueue<Sequencer>();
        var seen = new LinkedBlockingQueue<String>();
        client.watchFile("/config", file -> seen.add(file.map(Contents::text).orElse("none")));
        assertEquals("none", seen.poll());
        var instance = new Instance("127.0.0.1", 8080);
        client.register("web", "one", instance);
        Thread candidate = Threads.start(
                "candidate",
                () -> client.election("/leader").run("me", hold -> {
                    terms.add(hold.sequencer());
                    new CountDownLatch(1).await();
                }));
        Sequencer first = terms.take();
        cell.run("session", "end", Long.toString(client.session()));
        assertTrue(terms.take().compareTo(first) > 0);
        Waiting.until(() -> other.instances("web"), Map.of("one", instance)::equals);
        other.set("/config", "new");
        assertEquals("new", seen.take());
        client.close();
        candidate.join();
        assertEquals(
                List.of(Optional.empty(), Map.of()),
                List.of(other.election("/leader").leader(), other.instances("web")));
    }

    @Test
    void aListingHasAllPages() {
        List<String> names =
                IntStream.range(1000, 2050).mapToObj(it -> "ä &" + it).toList();
        for (int from = 0; from < names.size(); from += 50) {
            Transaction files = client.transaction();
            names.subList(from, from + 50).forEach(name -> files.set("/d/" + name, ""));
            files.commit();
        }
        assertEquals(names, client.list("/d"));
        assertTrue(client.list("/").contains("d"));
        assertEquals(List.of(), client.list("/missing"));
    }

    @Test
    void aWatchOutlivesAnErrorOfItsListenerAndSaysWhyItCannotStart() throws Exception {
        var seen = new LinkedBlockingQueue<String>();
        client.watch("/", event -> {
            seen.add(event.path());
            throw new AssertionError("planted");
        });
        other.set("/a", "");
        other.set("/b", "");
        Waiting.until(seen::take, "/b"::equals);
        try (Client stranger =
                cell.builder().expectCell("prod").timeout(Duration.ofSeconds(1)).build()) {
            Waiting.until(
                    () -> assertThrows(BramahException.class, () -> stranger.watch("/", event -> {}))
                            .getMessage(),
                    it -> it.contains("prod"));
        }
    }

    @Test
    void theTokenAndTheNameOfTheCellAreChecked() throws Exception {
        Path token = Files.writeString(
                folder.resolve("token"),
                "\uFEFF" + cell.run("token", "create", "alice", "--key-file", "token.key") + "\r\n");
        try (Client alice = cell.builder().tokenFile(token).connect()) {
            assertTrue(
                    cell.run("session", "show", Long.toString(alice.session())).contains("alice"));
        }
        assertEquals("unauthenticated", codeOf(cell.builder().token("wrong")::connect));
        assertEquals("unavailable", codeOf(cell.builder().expectCell("prod").timeout(Duration.ofSeconds(1))::connect));
    }
}
