"""The rules of the protocol, without I/O and with fake time."""

from math import inf

import pytest

import bramah
from bramah._core import calls as limits
from bramah._core.addresses import Addresses
from bramah._core.calls import Call, Calls, Result
from bramah._core.cells import is_refusal
from bramah._core.uplink import PING_EVERY, Uplink
from bramah._core.watches import Watch, Watches
from bramah._proto import bramah_pb2 as pb

WRITE = pb.Operation(increment=pb.Increment(path="/n", delta=1))
READ = pb.Operation(get_counter=pb.GetCounter(path="/n"))
DONE = pb.Outcome(counter=pb.CounterValue(value=1))


def submit(calls: Calls, operation: pb.Operation = WRITE, deadline: float = 10) -> list[Result]:
    results: list[Result] = []
    calls.submit(Call(operation, results.append, deadline, bound=deadline == inf))
    return results


def send(calls: Calls, now: float = 0) -> list[int]:
    calls.end_backoffs(now)
    return [call.number for call in calls.next_batch(now)]


def refuse(calls: Calls, number: int, code: "pb.Failure.Code.ValueType", retry_after_ms: int = 0) -> None:
    failure = pb.Failure(code=code, retry_after_ms=retry_after_ms)
    calls.answered(pb.Answer(number=number, outcome=pb.Outcome(failure=failure)), 0)


def error_in(results: list[Result]) -> bramah.Error:
    (error,) = results
    assert isinstance(error, bramah.Error)
    return error


@pytest.mark.parametrize(
    ("reason", "text", "is_routed_again"),
    [
        (pb.Failure.WRONG_CELL, "ask somebody else", True),
        (0, "wrong cell: /n belongs to the cell west", True),
        (0, "ask somebody else", False),
        (99, "wrong cell: a reason of a later version", False),
    ],
)
def test_the_text_of_a_failure_counts_only_without_a_reason(
    reason: "pb.Failure.Reason.ValueType", text: str, is_routed_again: bool
) -> None:
    calls = Calls()
    results = submit(calls)
    failure = pb.Failure(code=pb.Failure.INVALID_ARGUMENT, reason=reason, message=text)
    calls.answered(pb.Answer(number=send(calls)[0], outcome=pb.Outcome(failure=failure)), 0)
    assert is_refusal(error_in(results)) == is_routed_again


def test_unanswered_calls_keep_their_numbers_and_hold_up_the_window() -> None:
    calls = Calls()
    for _ in range(limits.WINDOW + 1):
        submit(calls)
    assert len(send(calls)) == limits.WINDOW
    calls.answered(pb.Answer(number=2, outcome=DONE), 0)
    assert (calls.confirmed, send(calls)) == (0, [])
    calls.stream_lost()
    assert send(calls) == [1, *range(3, limits.WINDOW + 1)]
    calls.answered(pb.Answer(number=1, outcome=DONE), 0)
    assert (calls.confirmed, send(calls)) == (2, [limits.WINDOW + 1])


@pytest.mark.parametrize(
    ("operation", "copies", "code", "uncertain"),
    [
        (WRITE, 1, pb.Failure.NO_SPACE, False),
        (WRITE, 2, pb.Failure.NO_SPACE, True),
        (WRITE, 2, pb.Failure.UNAUTHENTICATED, True),
        (WRITE, 2, pb.Failure.NOT_FOUND, False),
        (WRITE, 1, pb.Failure.STALE_DUPLICATE, True),
        (READ, 2, pb.Failure.INTERNAL, False),
    ],
)
def test_errors_say_whether_the_call_may_have_happened(
    operation: pb.Operation, copies: int, code: "pb.Failure.Code.ValueType", uncertain: bool
) -> None:
    calls = Calls()
    results = submit(calls, operation)
    for _ in range(copies):
        calls.stream_lost()
        send(calls)
    refuse(calls, 1, code)
    assert error_in(results).may_have_been_done is uncertain
    assert ("may have taken effect" in str(results[0])) is uncertain


def test_an_unexpected_outcome_is_an_error() -> None:
    calls = Calls()
    results = submit(calls)
    calls.answered(pb.Answer(number=send(calls)[0]), 0)
    assert error_in(results).may_have_been_done


def test_only_calls_without_effect_move_to_the_next_session() -> None:
    calls = Calls()
    uncertain, bound, refused, read = (
        submit(calls),
        submit(calls, READ, inf),
        submit(calls),
        submit(calls, READ),
    )
    send(calls)
    refuse(calls, 3, pb.Failure.SESSION_EXPIRED)
    calls.session_lost(bramah.SessionExpired("over"))
    assert error_in(uncertain).may_have_been_done
    assert not error_in(bound).may_have_been_done
    assert (refused, read, send(calls)) == ([], [], [1, 2])


def test_retries_wait_and_have_a_budget(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "RETRY_BUDGET", 1)
    calls = Calls()
    results = submit(calls)
    refuse(calls, send(calls)[0], pb.Failure.OVERLOADED, retry_after_ms=2000)
    assert (send(calls, 1.9), send(calls, 2)) == ([], [1])
    refuse(calls, 1, pb.Failure.OVERLOADED)
    assert isinstance(error_in(results), bramah.Overloaded)
    assert send(calls, 9) == []


def test_a_long_timeout_outlasts_the_longest_deadline_of_the_cell() -> None:
    calls = Calls()
    results = submit(calls, deadline=100)
    assert calls.next_batch(0)[0].deadline_ms == 60_000
    refuse(calls, 1, pb.Failure.DEADLINE_EXCEEDED)
    assert (results, send(calls, 60)) == ([], [1])
    refuse(calls, 1, pb.Failure.DEADLINE_EXCEEDED)
    assert isinstance(error_in(results), bramah.DeadlineExceeded)


def test_a_cleanup_outlasts_a_full_disk_without_holding_up_the_window() -> None:
    calls = Calls()
    results = submit(calls, deadline=inf)
    refuse(calls, send(calls)[0], pb.Failure.NO_SPACE)
    assert (results, calls.confirmed, send(calls, 1)) == ([], 1, [2])


def test_the_queue_is_bounded_and_an_abandoned_call_leaves_it(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "MAX_QUEUED", 1)
    calls, results = Calls(), list[Result]()
    calls.submit(call := Call(WRITE, results.append, 10))
    with pytest.raises(bramah.Overloaded):
        submit(calls)
    calls.abandon(call, bramah.DeadlineExceeded("late"))
    assert not error_in(results).may_have_been_done
    assert str(results[0]) == "late; the call had no effect"
    assert send(calls) == []


def test_an_upload_is_limited_to_what_the_link_moves_in_a_second() -> None:
    uplink = Uplink()

    def fill(now: float) -> int:
        parts = 0
        while uplink.has_room and parts < 10_000:
            parts += uplink.sent(PING_EVERY, now)
        return parts

    sizes = []
    for now, delay in enumerate((0.3, 0.3, 2, 2)):
        sizes.append(fill(now))
        for _ in range(sizes[-1]):
            uplink.answered(now + delay)
    assert sizes[3] == sizes[0] < sizes[1] < sizes[2]


def test_a_replica_without_a_leader_is_left_for_a_learned_member() -> None:
    addresses = Addresses(["a:1"])
    addresses.connected(addresses.next(), 0)
    addresses.learn_members([pb.Member(client_address="b:1"), pb.Member()])
    assert (addresses.attempt_at(inf), addresses.attempt_at(9)) == (inf, 9)
    addresses.learn_leader(pb.Leader(), 5)
    assert (addresses.attempt_at(inf), addresses.next(), addresses.next()) == (6, "b:1", "b:1")


def test_the_next_address_has_not_failed_or_failed_longest_ago() -> None:
    addresses, error = Addresses(["a:1", "b:1", "c:1", "d:1"]), bramah.Unavailable("silent")
    addresses.connected("c:1", 0)
    addresses.disconnected(error)
    for address in ("d:1", "a:1"):
        addresses.failed(address, error, 0, refused=False)
    for expected in ["b:1", "c:1", "d:1", "a:1", "b:1"]:
        assert addresses.next() == expected
        addresses.failed(expected, error, 0, refused=False)
    assert addresses.next({"c:1"}) == "d:1"


def test_fixed_addresses_learn_no_members() -> None:
    addresses = Addresses(["a:1"], fixed=True)
    addresses.learn_members([pb.Member(client_address="b:1")])
    assert {addresses.next(), addresses.next()} == {"a:1"}


def test_one_refusal_is_not_final_and_a_failed_round_backs_off() -> None:
    addresses, states = Addresses(["a:1", "b:1"]), []
    for _ in range(2):
        addresses.failed(addresses.next(), bramah.Unauthenticated("no"), 0, refused=True)
        states.append((addresses.all_refuse, addresses.attempt_at(inf) > 0))
    assert states == [(False, False), (True, True)]


def start(watches: Watches, watch: Watch, revision: int) -> Watch:
    watches.add(watch)
    watches.next_batch()
    watches.replied(pb.SessionReply(watches=[pb.WatchState(number=watch.number, revision=revision)]), 0)
    return watch


def resume(watches: Watches) -> dict[str, int]:
    watches.stream_lost()
    return {watch.path: watch.after_revision for watch in watches.next_batch()[0]}


def deliver(watches: Watches, revision: int, paths: str, number: int = 1) -> None:
    events = [pb.Event(revision=revision, path=p, kind=pb.Event.CREATED, watches=[number]) for p in paths]
    watches.replied(pb.SessionReply(events=events), 0)


def seen(watch: Watch) -> list[object]:
    return [getattr(item, "path", item) for item in watch.inbox.items]


def test_a_watch_resumes_in_the_middle_of_a_revision() -> None:
    watch = start(watches := Watches(), Watch("/"), 3)
    for paths in ("ab", "a", "abc"):
        deliver(watches, 7, paths)
        assert resume(watches) == {"/": 6}
    assert seen(watch) == ["a", "b", "c"]


def test_progress_counts_only_for_watches_that_had_started() -> None:
    start(watches := Watches(), Watch("/now"), 900)
    watches.replied(pb.SessionReply(revision=1000), 0)
    start(watches, Watch("/past", after=500), 500)
    watches.replied(pb.SessionReply(revision=600), 0)
    start(watches, Watch("/late", after=5), 5)
    assert resume(watches) == {"/now": 1000, "/past": 600, "/late": 5}


def test_a_full_buffer_and_the_cell_report_gaps() -> None:
    watch = start(watches := Watches(), Watch("/", buffer=3), 0)
    for revision, path in enumerate("abcde", 1):
        deliver(watches, revision, path)
    watches.replied(pb.SessionReply(watches=[pb.WatchState(number=1, revision=50, gap=True)]), 0)
    assert seen(watch) == [bramah.Gap(4), "e", bramah.Gap(50)]
    assert resume(watches) == {"/": 50}


def test_a_lossless_watch_pauses_and_resumes_after_its_last_event() -> None:
    watch = start(watches := Watches(), Watch("/", buffer=2, lossless=True), 3)
    deliver(watches, 7, "abcd")
    watches.replied(pb.SessionReply(revision=20), 0)
    assert (seen(watch), watches.next_batch(), resume(watches)) == (["a", "b"], ([], [1]), {})
    assert not watches.awaits_reply
    watch.inbox.items.clear()
    assert watches.resume(watch)
    assert watches.next_batch()[0][0].after_revision == 6
    deliver(watches, 7, "abcd", watch.number)
    assert seen(watch) == ["c", "d"]


def test_a_revision_that_went_back_is_forgotten_and_its_reason_is_kept() -> None:
    watch = start(watches := Watches(), Watch("/", buffer=1, lossless=True), 90)
    for revision, went_back in ((5, True), (8, False)):
        state = pb.WatchState(number=1, revision=revision, gap=True, went_back=went_back)
        watches.replied(pb.SessionReply(watches=[state]), 0)
    (gap,) = watch.inbox.items
    assert isinstance(gap, bramah.Gap)
    assert (gap.revision, gap.reason, resume(watches)) == (8, bramah.GapReason.WENT_BACK, {"/": 8})


def test_a_watch_is_retried_after_a_transient_failure() -> None:
    start(watches := Watches(), Watch("/"), 8)
    state = pb.WatchState(number=1, failure=pb.Failure(code=pb.Failure.OVERLOADED))
    watches.replied(pb.SessionReply(watches=[state], revision=20), 0)
    assert watches.next_batch() == ([], [])
    watches.end_backoffs(1)
    assert watches.next_batch()[0][0].after_revision == 8


def test_a_reply_is_due_until_a_watch_has_started() -> None:
    start(watches := Watches(), Watch("/"), 8)
    assert not watches.awaits_reply
    resume(watches)
    assert watches.awaits_reply


def test_a_start_in_the_future_is_no_revision_of_the_cell() -> None:
    start(watches := Watches(), Watch("/"), 8)
    start(watches, Watch("/", after=99), 99)
    assert watches.newest_revision == 8
