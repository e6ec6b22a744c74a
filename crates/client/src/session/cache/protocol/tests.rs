//! The client's side of the protocol, message by message.

use std::sync::atomic::{AtomicU64, Ordering};

use super::*;

const LEASE_MS: u32 = 4_000;
const MAX_BYTES: usize = 10_000;

/// A client in its first epoch, with a clock that the test moves.
struct Client {
    protocol: CacheProtocol,
    store: Arc<Store>,
    clock_ms: Arc<AtomicU64>,
    now: Instant,
    replies: u64,
}

fn leader(term: u64) -> Leader {
    Leader { replica: 1, term, address: String::new() }
}

impl Client {
    fn new() -> Self {
        let clock_ms = Arc::new(AtomicU64::new(0));
        let ms = Arc::clone(&clock_ms);
        let store = Arc::new(Store::new(
            Arc::new(move || Duration::from_millis(ms.load(Ordering::Relaxed))),
            MAX_BYTES,
        ));
        let (mut protocol, now) = (CacheProtocol::new(Arc::clone(&store)), Instant::now());
        protocol.perform(CacheCommand::Enable, true);
        protocol.tick(Some(&leader(1)), now);
        Self { protocol, store, clock_ms, now, replies: 0 }
    }

    fn with_cached(path: &str) -> Self {
        let mut client = Self::new();
        client.cache(path, 0);
        client.reply(CacheReply { lease_ms: LEASE_MS, ..CacheReply::default() });
        assert!(client.hits(path));
        client
    }

    fn sent(&mut self) -> Option<CacheRequest> {
        self.protocol.has_unsent(self.now).then(|| self.protocol.next_request(self.now)).flatten()
    }

    fn reply(&mut self, reply: CacheReply) {
        self.replies += 1;
        self.protocol.replied(CacheReply { epoch: 1, number: self.replies, ..reply }, self.now);
    }

    fn register(&mut self, path: &str) -> (Registration, CacheRequest) {
        let (caller, mut registered) = oneshot::channel();
        self.protocol.perform(CacheCommand::Register(path.into(), caller), true);
        let request = self.sent().unwrap();
        self.reply(CacheReply { registered: vec![true], ..CacheReply::default() });
        (registered.try_recv().unwrap(), request)
    }

    fn cache(&mut self, path: &str, bytes: usize) -> CacheRequest {
        let (registration, request) = self.register(path);
        self.store.keep::<(), ()>(path, registration, Ok(Arc::default()), bytes);
        request
    }

    fn invalidate(&mut self, path: &str) {
        self.reply(CacheReply { invalidated: vec![path.to_owned()], ..CacheReply::default() });
    }

    fn hits(&self, path: &str) -> bool {
        self.store.get::<(), ()>(path).is_some()
    }
}

/// Guarantee C-2. The clock of the runtime stands still here, as on a suspended machine.
#[test]
fn a_lease_counts_from_its_request_and_leaves_a_margin() {
    let mut client = Client::new();
    assert!(client.cache("/a", 0).renew && !client.hits("/a"));
    client.clock_ms.store(3_499, Ordering::Relaxed);
    client.reply(CacheReply { lease_ms: LEASE_MS, ..CacheReply::default() });
    assert!(client.hits("/a"));
    client.clock_ms.store(3_500, Ordering::Relaxed);
    assert!(!client.hits("/a"));
}

/// Guarantee C-1.
#[test]
fn an_invalidation_is_acknowledged_and_voids_the_reads_under_way() {
    let mut client = Client::with_cached("/a");
    let before = client.store.registration("/a").unwrap();
    client.invalidate("/a");
    assert_eq!(client.sent().unwrap().acknowledged, client.replies);
    client.register("/a");
    client.store.keep::<(), ()>("/a", before, Ok(Arc::default()), 0);
    assert!(!client.hits("/a"));
}

#[test]
fn a_gap_a_reset_silence_and_a_new_leader_each_empty_the_cache() {
    let troubles: [fn(&mut Client); 4] = [
        |client| {
            client.replies += 1;
            client.invalidate("/other");
        },
        |client| client.reply(CacheReply { reset: true, ..CacheReply::default() }),
        |client| {
            client.now += Duration::from_millis(LEASE_MS.into());
            assert!(client.sent().unwrap().renew);
            client.now += ANSWER_LIMIT;
            client.protocol.tick(Some(&leader(1)), client.now);
        },
        |client| client.protocol.tick(Some(&leader(2)), client.now),
    ];
    for trouble in troubles {
        let mut client = Client::with_cached("/a");
        trouble(&mut client);
        assert!(client.store.is_empty());
        client.protocol.tick(Some(&leader(2)), client.now);
        let first = client.sent().unwrap();
        assert_eq!((first.epoch, first.number, first.term, first.renew), (2, 1, 2, false));
        assert_eq!((client.sent(), client.protocol.next_due(true)), (None, None));
    }
}

#[test]
fn without_a_connection_the_cache_lasts_until_the_next_epoch() {
    let mut client = Client::with_cached("/a");
    client.protocol.connection_lost();
    client.protocol.tick(None, client.now);
    assert!(client.hits("/a"));
    client.protocol.tick(Some(&leader(1)), client.now);
    assert!(!client.hits("/a") && client.sent().unwrap().epoch == 2);
}

/// Guarantee C-5.
#[test]
fn unused_paths_are_evicted_and_reported_together_with_the_next_message() {
    let mut client = Client::with_cached("/used");
    for path in ["/b", "/c", "/d"] {
        client.cache(path, 2_000);
    }
    client.cache("/large", 9_000);
    assert_eq!(["/used", "/b", "/d", "/large"].map(|path| client.hits(path)), [true, false, false, true]);
    assert!(client.store.size().1 <= MAX_BYTES && client.sent().is_none());
    assert_eq!(client.cache("/c", MAX_BYTES).evicted, ["/b", "/d"]);
    assert!(!client.hits("/c") && client.hits("/large"), "what can never fit displaces nothing");
}
