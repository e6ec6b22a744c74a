"""The driver for the scenarios that all clients share. `clients/README.md` specifies its protocol."""

import contextlib
import json
import logging
import os
import sys
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from dataclasses import asdict
from typing import Any
from unittest import mock

import bramah
from bramah._core import lease, watches
from bramah._proto import bramah_pb2 as pb

TIMEOUT = 60
Reply = dict[str, object]


def plant(bug: str) -> None:
    resume = watches.Watch.request

    def from_now(watch: watches.Watch) -> pb.Watch:
        request = resume(watch)
        request.ClearField("after_revision")
        return request

    if bug == "endless-lease":
        mock.patch.object(lease, "_DRIFT", -1e6).start()
    elif bug == "watch-from-now":
        mock.patch.object(watches.Watch, "request", from_now).start()
    elif bug:
        raise ValueError(f"unknown bug {bug!r}")


class Driver:
    """Has one method for each operation."""

    def connect(self, addresses: list[str], ca_file: str, cert_file: str, lease_ms: int, bug: str) -> None:
        plant(bug)
        tls = bramah.Tls(ca_file=ca_file, cert_file=cert_file)
        self._client = bramah.connect(addresses, tls=tls, lease=lease_ms / 1000, timeout=TIMEOUT)

    def session(self) -> Reply:
        return {"session": self._client.session}

    def increment(self, path: str, workers: int, each: int) -> Reply:
        counter = self._client.counter(path)
        with ThreadPoolExecutor(workers) as pool:
            results = pool.map(lambda _: [counter.increment() for _ in range(each)], range(workers))
            return {"values": [value for values in results for value in values]}

    def lock(self, path: str) -> Reply:
        self._lock = self._client.lock(path, timeout=TIMEOUT)
        return {"sequencer": str(self._lock.sequencer)}

    def held(self) -> Reply:
        return {"held": self._lock.held}

    def fenced_set(self, path: str, value: str) -> Reply:
        guard = bramah.Guard.held(self._lock.sequencer)
        return {"held": self._client.txn(when=[guard], then=[bramah.Op.set(path, value)]).held}

    def unlock(self) -> None:
        self._lock.release()

    def lost(self) -> Reply:
        while self._lock.status is not bramah.LockStatus.LOST:
            if not self._lock.wait_untrusted(timeout=TIMEOUT):
                raise TimeoutError("the lock is still held")
            self._lock.revalidate()
        try:
            self._lock.check()
        except bramah.LockLost as error:
            return {"reason": str(error)}
        raise ValueError("a lost lock passed its check")

    def acquire_permit(self, path: str, permits: int) -> Reply:
        self._permit = self._client.semaphore(path, permits).acquire(timeout=TIMEOUT)
        return {"sequencer": str(self._permit.sequencer)}

    def try_permit(self, path: str, permits: int) -> Reply:
        try:
            self._client.semaphore(path, permits).acquire(timeout=0).release()
        except bramah.LockHeld:
            return {"acquired": False}
        return {"acquired": True}

    def release_permit(self) -> None:
        self._permit.release()

    def put(self, path: str, value: str) -> Reply:
        return {"number": self._client.queue(path).put(value)}

    def take(self, path: str) -> Reply:
        item = self._client.queue(path).take(timeout=TIMEOUT)
        return {"number": item.number, "value": item.text}

    def claim(self, path: str, count: int) -> Reply:
        self._delivery = self._client.work_queue(path, max_attempts=count).take(timeout=TIMEOUT)
        return {"attempt": self._delivery.attempt, "value": self._delivery.item.text}

    def ack(self) -> None:
        self._delivery.ack()

    def give_back(self) -> None:
        self._delivery.give_back()

    def once_per(self, path: str, count: int) -> Reply:
        if run := self._client.once_per(path, count):
            run.release()
        return {"started": run is not None}

    def serve(self, path: str, value: str) -> None:
        client, journal = self._client, os.open(value, os.O_WRONLY | os.O_APPEND)

        def count() -> None:
            with contextlib.suppress(bramah.Closed, bramah.LockLost):
                while True:
                    with client.lock(f"{path}/lock"):
                        os.write(journal, b"lock begin python\n")
                        time.sleep(0.05)
                        os.write(journal, b"lock end %d\n" % client.counter(f"{path}/counter").increment())

        def lead(leadership: bramah.Leadership) -> None:
            os.write(journal, b"lead begin python\n")
            leadership.wait_untrusted()
            time.sleep(0.5)
            os.write(journal, b"lead end\n")

        threading.Thread(target=count).start()
        threading.Thread(target=client.election(f"{path}/leader").run, args=("python", lead)).start()

    def close(self) -> None:
        self._client.close()

    def watch(self, path: str) -> None:
        self._watch = self._client.watch(path, subtree=True)

    def events(self, until: str) -> Reply:
        events = []
        while isinstance(event := self._watch.next(timeout=TIMEOUT), bramah.Event):
            events.append({"revision": event.revision, "path": event.path})
            if event.path == until:
                return {"events": events}
        raise ValueError(f"the watch reported {event}")

    def ephemeral(self, path: str, value: str) -> None:
        self._client.ephemeral(path, value)

    def campaign(self, path: str, value: str) -> Reply:
        self._leadership = self._client.election(path).campaign(value, timeout=TIMEOUT)
        return {"term": self._leadership.term}

    def resign(self) -> None:
        self._leadership.resign()

    def observe(self, path: str, value: str) -> Reply:
        with self._client.election(path).observe() as leaders:
            while True:
                if (leader := leaders.next(timeout=TIMEOUT)) and leader.value == value.encode():
                    return {"term": leader.term}

    def register(self, service: str, id: str, instance: dict[str, Any]) -> None:
        self._registration = self._client.registry().register(service, id, bramah.Instance(**instance))

    def deregister(self) -> None:
        self._registration.close()

    def instances(self, service: str, count: int) -> Reply:
        with self._client.registry().follow(service) as follower:
            while True:
                if len(found := follower.next(timeout=TIMEOUT)) == count:
                    return {"instances": {name: asdict(instance) for name, instance in found.items()}}


def main() -> None:
    logging.basicConfig(level=logging.DEBUG, format="%(asctime)s %(message)s")
    driver = Driver()
    for line in sys.stdin:
        request = json.loads(line)
        try:
            reply = getattr(driver, request.pop("op"))(**request) or {}
        except Exception as error:
            logging.exception("%s failed", line.strip())
            reply = {
                "error": str(error),
                "session_expired": isinstance(error, bramah.SessionExpired),
                "may_have_happened": isinstance(error, bramah.Error) and error.may_have_been_done,
            }
        print(json.dumps(reply), flush=True)
    driver.close()


if __name__ == "__main__":
    main()
