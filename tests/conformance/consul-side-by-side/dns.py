"""Just enough of a DNS client. It uses TCP, because Consul answers over UDP with three random records."""

import io
import ipaddress
import socket
import struct
from typing import Any

TYPES = {"A": 1, "CNAME": 5, "SOA": 6, "TXT": 16, "AAAA": 28, "SRV": 33}


class Message(io.BytesIO):
    def numbers(self, layout: str) -> tuple[int, ...]:
        return struct.unpack("!" + layout, self.read(struct.calcsize("!" + layout)))

    def domain(self) -> str:
        [length] = self.read(1)
        if length < 0xC0:
            return f"{self.read(length).decode().lower()}.{self.domain()}" if length else ""
        earlier = Message(self.getvalue())
        earlier.seek((length - 0xC0) << 8 | self.read(1)[0])
        return earlier.domain()

    def record(self) -> str:
        owner, (number, _, ttl, length) = self.domain(), self.numbers("HHIH")
        kind, end = next(name for name in TYPES if TYPES[name] == number), self.tell() + length
        data = ""
        if kind in ("A", "AAAA"):
            data = str(ipaddress.ip_address(self.read(length)))
        elif kind == "SRV":
            data = f"{self.numbers('HHH')} {self.domain()}"
        elif kind == "CNAME":
            data = self.domain()
        self.seek(end)
        return f"{owner} {ttl} {kind} {data}"


def ask(address: str, kind: str, name: str) -> dict[str, Any]:
    question = b"".join(len(label).to_bytes() + label for label in name.encode().split(b"."))
    query = struct.pack("!HHH6x", 1, 0, 1) + question + struct.pack("!xHH", TYPES[kind.strip()], 1)
    host, port = address.rsplit(":", 1)
    with socket.create_connection((host, int(port)), 60) as connection, connection.makefile("rb") as stream:
        connection.sendall(len(query).to_bytes(2) + query)
        message = Message(stream.read(int.from_bytes(stream.read(2))))
    flags, *counts = message.numbers("2xH2xHHH")
    message.seek(len(query))
    sections = [sorted({message.record() for _ in range(count)}) for count in counts]
    return {"status": flags & 0xF, **dict(zip(("answer", "authority", "additional"), sections, strict=True))}
