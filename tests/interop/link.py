"""The network between one client and the server: a round trip of 40 ms, and one cut at a chosen point of an upload.

Unlike the relay of the benchmarks, a link has several ports, and resets all of its connections together. It cannot read
encrypted traffic, so it finds the point of the cut by counting the bytes that the client sends on one connection.
"""

import asyncio
import contextlib
import enum
import socket
import struct
import threading
import time

ONE_WAY_SECONDS = 0.02
# More than any login, and less than the first write of a file.
START_BYTES = 12 * 1024
CANCEL_BYTES = 1024 * 1024
# An SFTP request to close a file and a TLS alert are shorter than this.
SHORT_MESSAGE_BYTES = 256
# How long a busy server gets to check a password and to read what was sent before the cut.
RESET_DELAY_SECONDS = 2
TLS_HEADER_BYTES = 5
# Linux would grow this buffer until it holds the rest of a large file, and the client would not notice where it was cut.
RECEIVE_BUFFER_BYTES = 128 * 1024

# The event loop keeps only weak references to its tasks.
TASKS = []
LOOP = asyncio.new_event_loop()
threading.Thread(target=LOOP.run_forever, daemon=True).start()


class Cut(enum.Enum):
    START = enum.auto()
    MIDDLE = enum.auto()
    # The server gets every byte of the file, but not the message or the end of the stream that completes it.
    BEFORE_CLOSE = enum.auto()
    # The server completes the file, and its reply is lost.
    BEFORE_REPLY = enum.auto()
    # Nothing is lost, but the user cancels the upload in the middle.
    CANCEL = enum.auto()


async def read_available(reader):
    return await reader.read(256 * 1024)


async def read_tls_record(reader):
    try:
        header = await reader.readexactly(TLS_HEADER_BYTES)
        return header + await reader.readexactly(int.from_bytes(header[3:], "big"))
    except asyncio.IncompleteReadError:
        return b""


def reset(writer):
    """Closes with RST, because an orderly close would complete an FTP upload."""
    with contextlib.suppress(OSError):
        writer.get_extra_info("socket").setsockopt(socket.SOL_SOCKET, socket.SO_LINGER, struct.pack("ii", 1, 0))
    writer.transport.abort()


class Direction:
    """Writes to one end of a connection, with the delay."""

    def __init__(self, writer):
        self.writer = writer
        self.is_cut = False
        self.messages = asyncio.Queue()

    def send(self, data):
        """Queues `data`. Empty data ends the stream."""
        if not self.is_cut:
            self.messages.put_nowait((time.monotonic() + ONE_WAY_SECONDS, data))

    def reset(self):
        reset(self.writer)
        # Ends `deliver`.
        self.messages.put_nowait((0, b""))

    async def deliver(self):
        while True:
            due, data = await self.messages.get()
            await asyncio.sleep(due - time.monotonic())
            if self.writer.is_closing():
                return
            if not data:
                with contextlib.suppress(OSError):
                    self.writer.write_eof()
                return
            self.writer.write(data)


class Link:
    """Forwards ports of `address` to `server_address`, and makes `cut` in the first upload of `file_size` bytes."""

    def __init__(self, address, server_address, cut, file_size):
        self.address = address
        self.server_address = server_address
        self.cut = cut
        self.file_size = file_size
        self.has_cut = False
        self.cancel = None
        self.listeners = []
        self.directions = []

    def listen(self, server_port, port=0, starts_with_tls=False):
        """Forwards `port`, or else a free one, and returns its number."""
        read = read_tls_record if starts_with_tls else read_available
        start = asyncio.start_server(lambda *client: self.relay(*client, server_port, read), self.address, port)
        listener = asyncio.run_coroutine_threadsafe(start, LOOP).result()
        listener.sockets[0].setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, RECEIVE_BUFFER_BYTES)
        self.listeners.append(listener)
        return listener.sockets[0].getsockname()[1]

    def close(self):
        """Stops accepting connections."""
        for listener in self.listeners:
            LOOP.call_soon_threadsafe(listener.close)

    async def relay(self, client_reader, client_writer, server_port, read):
        TASKS.append(asyncio.current_task())
        try:
            server_reader, server_writer = await asyncio.open_connection(self.server_address, server_port)
        except OSError:
            reset(client_writer)
            return

        to_server = Direction(server_writer)
        to_client = Direction(client_writer)
        self.directions += [to_server, to_client]

        await asyncio.gather(self.forward_requests(client_reader, to_server, read), to_server.deliver(),
                             self.forward_replies(server_reader, to_client), to_client.deliver())
        server_writer.close()
        client_writer.close()

    async def forward_replies(self, reader, to_client):
        with contextlib.suppress(OSError):
            while data := await read_available(reader):
                to_client.send(data)
        to_client.send(b"")

    async def forward_requests(self, reader, to_server, read):
        sent = 0
        with contextlib.suppress(OSError):
            # After the cut, nothing is read, so that the client's buffers fill as they would on a real network.
            while not to_server.is_cut and (data := await read(reader)):
                self.forward(data, sent, to_server)
                sent += len(data)
                if self.cut is Cut.CANCEL and not self.has_cut and sent >= CANCEL_BYTES:
                    self.has_cut = True
                    self.cancel()
        self.forward(b"", sent, to_server)

    def forward(self, data, sent, to_server):
        """Sends `data`, which follows `sent` bytes on its connection, or as much of it as comes before the cut."""
        if self.cut in (None, Cut.CANCEL) or self.has_cut:
            to_server.send(data)
        elif self.cut is Cut.BEFORE_CLOSE:
            if sent >= self.file_size and len(data) < SHORT_MESSAGE_BYTES:
                self.make_cut(self.directions)
            to_server.send(data)
        elif self.cut is Cut.BEFORE_REPLY:
            to_server.send(data)
            # The count includes the protocol's own bytes, so the end of the file may still follow.
            if sent + len(data) >= self.file_size:
                self.make_cut([direction for direction in self.directions if direction is not to_server])
        else:
            remaining = (START_BYTES if self.cut is Cut.START else self.file_size // 2) - sent
            to_server.send(data[:remaining])
            if len(data) >= remaining:
                self.make_cut(self.directions)

    def make_cut(self, silenced):
        """Drops further data in the `silenced` directions, and resets all present connections shortly afterwards."""
        self.has_cut = True
        for direction in silenced:
            direction.is_cut = True
        for direction in self.directions:
            LOOP.call_later(RESET_DELAY_SECONDS, direction.reset)
