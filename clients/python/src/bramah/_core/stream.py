"""The gRPC stream of a session, on an HTTP/2 connection of its own.

This uses h2 rather than grpcio, whose global threads do not survive a fork, and which hides the cause of
most TLS failures.
"""

import _socket
import asyncio
import contextlib
import os
import socket
import ssl
import struct
import time
from collections import deque
from collections.abc import Callable, Iterator
from typing import cast
from urllib.parse import unquote

import h2.connection
import h2.events
import h2.exceptions
from google.protobuf.message import DecodeError

from .._options import Options, split_address
from .._proto import bramah_pb2 as pb
from ..errors import Error, PermissionDenied, Unauthenticated, Unavailable
from .inbox import Changes
from .runtime import in_thread
from .threads import native
from .uplink import PING_EVERY, Uplink

_STREAM_ID = 1
_STATUS_ID = 3
_STATUS_PATH = "/bramah.v1.Bramah/Status"
_STATUS_REFUSALS = ("7", "12", "16")  # PERMISSION_DENIED, UNIMPLEMENTED and UNAUTHENTICATED.
_PREFIX = struct.Struct(">BI")
_MAX_REPLY_BYTES = 16 << 20
_RECEIVE_WINDOW = 4 << 20
_LOOKUP_TIMEOUT = 10.0
_TIMED_PING = b"distance"
_NOT_A_REPLICA = "this is not the client port of a Bramah replica"


class TlsRefused(Unauthenticated):
    """One side does not accept the other's certificate."""


class Stream(asyncio.Protocol):
    """Calls `on_change` when there is a reply, an error, or room to send."""

    def __init__(self, headers: list[tuple[str, str]]) -> None:
        self.replies: deque[pb.SessionReply] = deque()
        self.error: Error | None = None
        self.on_change: Callable[[], None] = lambda: None
        # Set when a part of a message has moved either way, since a whole one may take long on a slow link.
        self.has_moved = False
        self._uplink = Uplink()
        self._headers = headers
        self._http = h2.connection.H2Connection()
        self._incoming = bytearray()
        self._outgoing = bytearray()
        self._speaks_http2 = False
        self._has_replied = False
        self._ping_answered_at = 0.0
        self._is_refused = False  # The connection then outlasts the stream, for `ask_cell`.
        self._cell: str | None = None
        self._transport: asyncio.Transport | None = None
        self._pid = os.getpid()

    @property
    def has_room(self) -> bool:
        return self._uplink.has_room and not self._outgoing and not self.error

    def send(self, request: pb.SessionRequest) -> int:
        """Returns the size of the message."""
        body = request.SerializeToString()
        self._outgoing += _PREFIX.pack(0, len(body)) + body
        self._flush()
        return len(body)

    async def open(self, request: pb.OpenSession, timeout: float) -> pb.SessionReply:
        """Sends the first message, and returns the first reply, which stays in `replies`."""
        changes = Changes()
        self.on_change = changes.notify
        self.send(pb.SessionRequest(open=request))
        await changes.until(lambda: self.replies or self.error, timeout)
        if not self.replies:
            raise self.error or Unavailable(f"no session within {timeout} s; the cell may have no leader")
        return self.replies[0]

    async def ask_cell(self, timeout: float) -> str:
        """Calls `Status` after a refusal of `open`. Returns the cell's name, or "" if that is refused too."""
        changes = Changes()
        self.on_change = changes.notify
        if not self.error:
            self._incoming.clear()
            try:
                self._http.send_headers(_STATUS_ID, (dict(self._headers) | {":path": _STATUS_PATH}).items())
                self._http.send_data(_STATUS_ID, _PREFIX.pack(0, 0), end_stream=True)
            except h2.exceptions.H2Error as error:
                self.close(Unavailable(f"it takes no further call ({error})"))
            self._flush()
        await changes.until(lambda: self._cell is not None or self.error, timeout)
        if self._cell is None:
            cause = self.error or "no answer in time"
            raise Unavailable(f"the replica refused the session, and did not name its cell: {cause}")
        return self._cell

    async def round_trip(self, timeout: float) -> float:
        """Times a ping, on a stream without a session."""
        changes, began = Changes(), time.perf_counter()
        self.on_change, self._ping_answered_at = changes.notify, 0.0
        if not self.error:
            self._http.ping(_TIMED_PING)
            self._flush()
        await changes.until(lambda: self._ping_answered_at or self.error, timeout)
        if not self._ping_answered_at:
            raise self.error or Unavailable("no answer in time")
        return self._ping_answered_at - began

    def close(self, error: Error | None = None) -> None:
        if self.error or not self._transport or self._pid != os.getpid():
            return
        self.error = error or Unavailable("the client closed the connection")
        # A forked child may have a copy of the socket, which would keep the connection open.
        with contextlib.suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        self._transport.abort()

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        self._transport = cast(asyncio.Transport, transport)
        self._socket: socket.socket = transport.get_extra_info("socket")
        self._http.initiate_connection()
        self._http.send_headers(_STREAM_ID, self._headers)
        self._http.increment_flow_control_window(_RECEIVE_WINDOW)
        self._http.increment_flow_control_window(_RECEIVE_WINDOW, _STREAM_ID)

    def connection_lost(self, exc: Exception | None) -> None:
        hint = "" if self._speaks_http2 else f" at once; perhaps {_NOT_A_REPLICA}"
        self.error = self.error or (_explain(exc) if exc else Unavailable(f"the connection was closed{hint}"))
        self.on_change()

    def data_received(self, data: bytes) -> None:
        try:
            events = self._http.receive_data(data)
            self.has_moved |= not events  # A part of a frame.
            for event in events:
                self._handle(event)
            self._flush()
        except (h2.exceptions.H2Error, DecodeError) as error:
            self.close(Unavailable(f"{_NOT_A_REPLICA} ({error})"))
        except Error as error:
            self.close(error)
        self.on_change()

    def _handle(self, event: h2.events.Event) -> None:
        self._speaks_http2 = True
        match event:
            case h2.events.PingAckReceived():
                self._ping_answered(event.ping_data)
            case _ if self._is_refused and getattr(event, "stream_id", None) == _STREAM_ID:
                pass
            case h2.events.DataReceived():
                self.has_moved = True
                self._http.acknowledge_received_data(event.flow_controlled_length, event.stream_id)
                for message in self._parse(event.data):
                    self._take(event.stream_id, message)
            case h2.events.ResponseReceived() | h2.events.TrailersReceived():
                headers = {name: value.decode(errors="replace") for name, value in event.headers}
                if event.stream_id == _STATUS_ID and headers.get(b"grpc-status") in _STATUS_REFUSALS:
                    self._cell = ""
                _check_status(headers)
            case h2.events.StreamEnded() | h2.events.StreamReset():
                raise Unavailable("the replica ended the stream")
            case h2.events.ConnectionTerminated():
                reason = (event.additional_data or b"").decode(errors="replace")
                if "TLS" in reason:
                    raise TlsRefused("the replica accepts only TLS: pass tls=bramah.Tls(ca_file=...)")
                raise Unavailable(f"the replica closed the connection {reason}".strip())

    def _ping_answered(self, ping: bytes) -> None:
        self.has_moved = True
        if ping == _TIMED_PING:
            self._ping_answered_at = time.perf_counter()
        else:
            self._uplink.answered(time.monotonic())

    def _take(self, stream_id: int, message: bytes) -> None:
        if stream_id == _STATUS_ID:
            self._cell = pb.StatusReply.FromString(message).cell
            return
        self.replies.append(reply := pb.SessionReply.FromString(message))
        if not self._has_replied:
            self._is_refused = reply.HasField("ended")
            self._has_replied = True

    def _parse(self, data: bytes) -> Iterator[bytes]:
        self._incoming += data
        while len(self._incoming) >= _PREFIX.size:
            compressed, length = _PREFIX.unpack_from(self._incoming)
            if compressed or length > _MAX_REPLY_BYTES:
                raise Unavailable(f"{_NOT_A_REPLICA} (a reply is compressed or too large)")
            end = _PREFIX.size + length
            if len(self._incoming) < end:
                return
            yield bytes(self._incoming[_PREFIX.size : end])
            del self._incoming[:end]

    def _flush(self) -> None:
        if self.error or not self._transport or self._transport.is_closing():
            return
        while self._outgoing and (window := self._http.local_flow_control_window(_STREAM_ID)) > 0:
            size = min(window, len(self._outgoing), PING_EVERY)
            self._http.send_data(_STREAM_ID, bytes(self._outgoing[:size]))
            del self._outgoing[:size]
            if self._uplink.sent(size, time.monotonic()):
                self._http.ping(bytes(8))
        self._transport.write(self._http.data_to_send())


async def dial(address: str, options: Options, timeout: float) -> Stream:
    """Connects with the credentials that the files hold now. Each address of the host gets `timeout`."""
    host, port = split_address(address)
    try:
        async with asyncio.timeout(_LOOKUP_TIMEOUT):
            context, token, ips = await in_thread(
                lambda: (options.load_tls(), options.load_token(), _resolve(host))
            )
    except TimeoutError:
        raise Unavailable(f"the lookup of {host} timed out") from None
    headers = [
        (":method", "POST"),
        (":scheme", "https" if context else "http"),
        (":authority", address),
        (":path", "/bramah.v1.Bramah/Session"),
        ("content-type", "application/grpc"),
        ("te", "trailers"),
        *([("authorization", f"Bearer {token}")] if token else []),
    ]
    name = (options.tls.server_name or host) if options.tls else None
    errors = []
    for ip in ips:
        try:
            async with asyncio.timeout(timeout):
                return await _connect(Stream(headers), ip, port, context, name)
        except (OSError, ValueError) as error:
            errors.append(_explain(error))
    raise max(errors, key=lambda error: isinstance(error, Unauthenticated))


async def _connect(
    stream: Stream, ip: str, port: int, context: ssl.SSLContext | None, name: str | None
) -> Stream:
    loop = asyncio.get_running_loop()
    family = socket.AF_INET6 if ":" in ip else socket.AF_INET
    end: socket.socket = native("socket", "socket")(family, socket.SOCK_STREAM, socket.IPPROTO_TCP)
    try:
        end.setblocking(False)
        await loop.sock_connect(end, (ip, port))
    except BaseException:
        end.close()
        raise
    try:
        await loop.create_connection(lambda: stream, sock=end, ssl=context, server_hostname=name)
    except asyncio.CancelledError:
        stream.close()  # asyncio would begin a graceful TLS shutdown, which may outlast the loop.
        raise
    return stream


def _resolve(host: str) -> list[str]:
    try:
        entries = _socket.getaddrinfo(host, None, 0, socket.SOCK_STREAM)  # No library patches this one.
        return [str(entry[4][0]) for entry in entries]
    except (OSError, UnicodeError) as error:
        raise Unavailable(f"cannot resolve {host}: {error}") from None


def _check_status(headers: dict[bytes, str]) -> None:
    message = unquote(headers.get(b"grpc-message", ""))
    match headers.get(b"grpc-status", "0"):
        case "0" if headers.get(b":status", "200") != "200":
            raise Unavailable(f"{_NOT_A_REPLICA} (HTTP status {headers[b':status']})")
        case "0":
            return
        case "7":
            raise PermissionDenied(message)
        case "12":
            raise Unavailable(f"{_NOT_A_REPLICA}; it may be its peer port")
        case "16":
            raise Unauthenticated(message)
        case code:
            raise Unavailable(f"gRPC status {code}: {message}")


def _explain(error: Exception) -> Error:
    match error:
        case ssl.SSLCertVerificationError(verify_message=problem):
            advice = "set ca_file to the cell's CA certificate"
            if "mismatch" in problem:
                advice = "use an address that it names, or set server_name"
            elif "expired" in problem or "not yet valid" in problem:
                advice = "check this machine's clock, or renew the certificate"
            return TlsRefused(f"the replica's certificate is not trusted ({problem}): {advice}")
        case ssl.SSLError(reason=str(reason)) if any(
            word in reason for word in ("CERT", "_CA", "DECRYPT_ERROR")
        ):
            advice = "set cert_file to an unexpired certificate from the cell's CA"
            return TlsRefused(f"the replica refused this client's certificate ({reason}): {advice}")
        case ssl.SSLError():
            return Unavailable(f"TLS failed ({error}): check that the replica serves TLS on this port")
        case TimeoutError():
            return Unavailable("the connection timed out")
        case ConnectionRefusedError():
            return Unavailable("connection refused")
    return Unavailable(f"the connection failed: {error!r}")
