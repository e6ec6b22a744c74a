"""A service with a registration, a config watch, an election and a fenced lock: service.py NAME PORT."""

import signal
import sys

import bramah
from bramah import Guard, Op


def write_report(client: bramah.Client, leadership: bramah.Leadership, text: str) -> None:
    with client.lock("/reports/lock") as lock:
        # The cell refuses the write if this process was paused and has lost either lock.
        guards = [Guard.held(leadership.sequencer), Guard.held(lock.sequencer)]
        if client.txn(when=guards, then=[Op.set("/reports/latest", text)]):
            print(text, flush=True)


def main(name: str, port: int) -> None:
    with (
        bramah.connect() as client,
        client.registry().register("reports", name, bramah.Instance("127.0.0.1", port)),
        client.watch_file("/reports/greeting") as config,
    ):

        def lead(leadership: bramah.Leadership) -> None:
            while leadership.held:
                greeting = file.text if (file := config.current) else "hello"
                write_report(client, leadership, f"{greeting} from {name}")
                leadership.wait_untrusted(timeout=1)

        client.election("/reports/leader").run(name, lead)


if __name__ == "__main__":
    if len(sys.argv) != 3:
        sys.exit(__doc__)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())  # Leaving the blocks hands over at once.
    main(sys.argv[1], int(sys.argv[2]))
