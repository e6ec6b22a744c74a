"""The blocking API. Each method takes its code, signature and docstring from `bramah.aio`."""

import contextvars
import functools
import inspect
import sys
import threading
from collections.abc import Callable, Coroutine
from typing import Any, Concatenate, Generic, ParamSpec, Self, TypeVar, cast

from . import aio
from ._core.callers import feeds_with_statement
from ._core.runtime import block_on
from ._instance import Instance
from ._sequencer import Elected, Sequencer
from ._values import EphemeralState, Event, File, Gap, Item, LockStatus, SessionEvent, SessionState
from .errors import Error

P = ParamSpec("P")
T = TypeVar("T")
W = TypeVar("W")
F = TypeVar("F", bound=Callable[..., object])


class _Wrapper:
    """Wraps an object of the class with the same name in `bramah.aio`."""

    _wraps: type

    def __init_subclass__(cls) -> None:
        super().__init_subclass__()
        if twin := getattr(aio, cls.__name__, None):
            cls._wraps, cls.__doc__ = twin, twin.__doc__

    def __init__(self, inner: object = None) -> None:
        if not isinstance(inner, self._wraps):
            raise TypeError(f"do not create a {type(self).__name__} directly: start with bramah.connect()")
        self._inner: Any = inner


class _Scope(_Wrapper):
    def __enter__(self) -> Self:
        block_on(self._inner.__aenter__())
        return self

    def __exit__(self, *exception: object) -> None:
        block_on(self._inner.__aexit__(*exception))


class _Property(Generic[T]):
    def __set_name__(self, owner: type, name: str) -> None:
        self._name = name
        self.__doc__ = getattr(getattr(aio, owner.__name__), name).__doc__

    def __get__(self, wrapper: _Wrapper | None, owner: type | None = None) -> T:
        return cast(T, self if wrapper is None else getattr(wrapper._inner, self._name))


def _like(original: Callable[..., object], returns: object = None) -> Callable[[F], F]:
    """Like `functools.wraps` without `__wrapped__`, which makes `Mock` treat a method as a coroutine."""

    def decorate(function: F) -> F:
        signature = inspect.signature(original)
        signature = signature.replace(return_annotation=returns or signature.return_annotation)
        functools.update_wrapper(function, original, updated=())
        del vars(function)["__wrapped__"]
        vars(function)["__signature__"] = signature
        return function

    return decorate


def _adapt(
    method: Callable[Concatenate[Any, P], T], convert: Callable[[T], W], returns: object = None
) -> Callable[Concatenate[Any, P], W]:
    @_like(method, returns or (convert if isinstance(convert, type) else None))
    def adapted(self: _Wrapper, /, *args: P.args, **kwargs: P.kwargs) -> W:
        return convert(method(self._inner, *args, **kwargs))

    return adapted


def _waits(method: Callable[Concatenate[Any, P], Coroutine[Any, Any, T]]) -> Callable[Concatenate[Any, P], T]:
    return _adapt(method, block_on)


def _opens(
    method: Callable[Concatenate[Any, P], aio.Opening[Any]], wrap: Callable[[Any], W]
) -> Callable[Concatenate[Any, P], W]:
    def open_it(opening: aio.Opening[Any]) -> W:
        wrapper = wrap(inner := block_on(opening))
        if isinstance(inner, aio.Lock):
            inner._is_loose = not feeds_with_statement(sys._getframe(1))
        return wrapper

    return _adapt(method, open_it, wrap)


class Stream(_Scope, Generic[T]):
    _inner: aio.Stream[T]

    def next(self, *, timeout: float | None = None) -> T:
        return block_on(self._inner.next(timeout=timeout))

    next.__doc__ = aio.Stream.next.__doc__
    close = _waits(aio.Stream[Any].close)

    def __iter__(self) -> Self:
        return self

    def __next__(self) -> T:
        try:
            return block_on(self._inner.__anext__())
        except StopAsyncIteration:
            raise StopIteration from None


class Watch(Stream[Event | Gap]):
    revision = _Property[int]()


class Follower(Stream[T]):
    current: _Property[T] = _Property()
    refusal = _Property[Error | None]()


class Lock(_Scope):
    sequencer = _Property[Sequencer]()
    status = _Property[LockStatus]()
    held = _Property[bool]()
    check = _adapt(aio.Lock.check, lambda _: None)
    wait_untrusted = _waits(aio.Lock.wait_untrusted)
    revalidate = _waits(aio.Lock.revalidate)
    release = _waits(aio.Lock.release)

    @_like(aio.Lock.on_untrusted)
    def on_untrusted(self, callback: Callable[[], object]) -> None:
        def alarm() -> None:
            self.wait_untrusted()
            self._inner._raise_alarm(callback)

        threading.Thread(target=alarm, name="bramah-alarm", daemon=True).start()

    def __enter__(self) -> Self:
        self._inner._is_loose = False  # From here on, an interrupt ends in `aio.Lock.__del__`.
        return super().__enter__()

    def __exit__(self, *exception: object) -> None:
        try:
            super().__exit__(*exception)
        except BaseException:  # An interrupt may have come before the release was on its way.
            self._inner._abandon()
            raise


class Leadership(Lock):
    term = _Property[int]()
    proclaim = _waits(aio.Leadership.proclaim)
    resign = _waits(aio.Leadership.resign)


class Election(_Wrapper):
    campaign = _opens(aio.Election.campaign, Leadership)
    leader = _waits(aio.Election.leader)
    observe = _opens(aio.Election.observe, Follower[Elected | None])

    def run(self, value: bytes | str, work: Callable[[Leadership], object]) -> None:
        context = contextvars.copy_context()  # The work must not inherit that of `block_on`.

        async def lead(leadership: aio.Leadership) -> None:
            context.run(work, Leadership(leadership))

        block_on(self._inner._run(value, lead))

    run.__doc__ = aio.Election.run.__doc__


class Semaphore(_Wrapper):
    acquire = _opens(aio.Semaphore.acquire, Lock)


class Queue(_Wrapper):
    put = _waits(aio.Queue.put)
    take = _waits(aio.Queue.take)


class Delivery(Lock):
    item = _Property[Item]()
    attempt = _Property[int]()
    ack = _waits(aio.Delivery.ack)
    give_back = _waits(aio.Delivery.give_back)
    requeue = _waits(aio.Delivery.requeue)


class WorkQueue(_Wrapper):
    put = _waits(aio.WorkQueue.put)
    take = _opens(aio.WorkQueue.take, Delivery)


def _lock_if_due(starting: Coroutine[Any, Any, aio.Lock | None]) -> Lock | None:
    return Lock(inner) if (inner := block_on(starting)) else None


class EphemeralFile(_Scope):
    state = _Property[EphemeralState]()
    set = _waits(aio.EphemeralFile.set)
    wait_ended = _waits(aio.EphemeralFile.wait_ended)
    close = _waits(aio.EphemeralFile.close)


class Registration(_Scope):
    state = _Property[EphemeralState]()
    update = _waits(aio.Registration.update)
    wait_ended = _waits(aio.Registration.wait_ended)
    close = _waits(aio.Registration.close)


class Registry(_Wrapper):
    register = _opens(aio.Registry.register, Registration)
    services = _waits(aio.Registry.services)
    lookup = _waits(aio.Registry.lookup)
    follow = _opens(aio.Registry.follow, Follower[dict[str, Instance]])


class Counter(_Wrapper):
    increment = _waits(aio.Counter.increment)
    add = _waits(aio.Counter.add)
    get = _waits(aio.Counter.get)
    read = _waits(aio.Counter.read)
    set = _waits(aio.Counter.set)


class Client(_Scope):
    cell = _Property[str]()
    session = _Property[int]()
    state = _Property[SessionState]()
    session_for = _waits(aio.Client.session_for)
    get = _waits(aio.Client.get)
    set = _waits(aio.Client.set)
    stat = _waits(aio.Client.stat)
    exists = _waits(aio.Client.exists)
    mkdir = _waits(aio.Client.mkdir)
    list = _waits(aio.Client.list)
    listing = _waits(aio.Client.listing)
    delete = _waits(aio.Client.delete)
    delete_tree = _waits(aio.Client.delete_tree)
    set_acl = _waits(aio.Client.set_acl)
    txn = _waits(aio.Client.txn)
    counter = _adapt(aio.Client.counter, Counter)
    lock = _opens(aio.Client.lock, Lock)
    once_per = _adapt(aio.Client.once_per, _lock_if_due, Lock | None)
    check_sequencer = _waits(aio.Client.check_sequencer)
    election = _adapt(aio.Client.election, Election)
    semaphore = _adapt(aio.Client.semaphore, Semaphore)
    queue = _adapt(aio.Client.queue, Queue)
    work_queue = _adapt(aio.Client.work_queue, WorkQueue)
    watch = _opens(aio.Client.watch, Watch)
    watch_file = _opens(aio.Client.watch_file, Follower[File | None])
    ephemeral = _opens(aio.Client.ephemeral, EphemeralFile)
    registry = _adapt(aio.Client.registry, Registry)
    session_events = _opens(aio.Client.session_events, Stream[SessionEvent])
    close = _waits(aio.Client.close)


def _connects(function: Callable[P, aio.Opening[aio.Client]]) -> Callable[P, Client]:
    @_like(function, Client)
    def adapted(*args: P.args, **kwargs: P.kwargs) -> Client:
        return Client(block_on(function(*args, **kwargs)))

    adapted.__module__ = __name__
    return adapted


connect = _connects(aio.connect)
