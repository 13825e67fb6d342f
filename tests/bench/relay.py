"""A TCP relay that delays data in both directions, to imitate a long distance without limiting the bandwidth.

It terminates TCP, so neither congestion control nor the size of the socket buffers depends on the delay.
"""

import mmap
import multiprocessing
import queue
import socket
import threading
import time

from servers import cpu_seconds

READ_BYTES = 1024 * 1024
MAX_QUEUED_READS = 1024
# Handling each packet on its own would cost several times as much CPU.
BATCH_PAUSE_SECONDS = 0.001


def receive(source, chunks, spare_buffers, delay):
    while True:
        try:
            buffer = spare_buffers.get_nowait()
        except queue.Empty:
            buffer = mmap.mmap(-1, READ_BYTES, mmap.MAP_PRIVATE)  # Only the pages in use cost anything.
        try:
            length = source.recv_into(buffer)
        except OSError:
            length = 0
        chunks.put((time.monotonic() + delay, buffer, length))
        if not length:
            return
        if length < READ_BYTES:
            time.sleep(BATCH_PAUSE_SECONDS)


def deliver(destination, chunks, spare_buffers):
    while True:
        due, buffer, length = chunks.get()
        if (remaining := due - time.monotonic()) > 0:
            time.sleep(remaining)
        try:
            if length:
                destination.sendall(memoryview(buffer)[:length])
            else:
                destination.shutdown(socket.SHUT_WR)
        except OSError:
            pass  # Keep emptying the queue, so that `receive` ends too.
        spare_buffers.put(buffer)
        if not length:
            return


def serve(listener, server_address, delay):
    spare_buffers = queue.LifoQueue()
    while True:
        client = listener.accept()[0]
        try:
            ends = client, socket.create_connection(server_address)
        except OSError:
            client.close()
            continue
        for source, destination in ends, reversed(ends):
            destination.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
            chunks = queue.Queue(MAX_QUEUED_READS)
            threading.Thread(target=receive, args=(source, chunks, spare_buffers, delay), daemon=True).start()
            threading.Thread(target=deliver, args=(destination, chunks, spare_buffers), daemon=True).start()


class Relay:
    """A process that listens on another port of the server's address and adds `round_trip` seconds of delay."""

    def __init__(self, host, port, round_trip, listen_port=0):
        with socket.create_server((host, listen_port)) as listener:
            self.port = listener.getsockname()[1]
            self.process = multiprocessing.get_context("fork").Process(target=serve, args=(listener, (host, port), round_trip / 2),
                                                                       daemon=True)
            self.process.start()

    def cpu(self):
        return cpu_seconds(self.process.pid)

    def stop(self):
        self.process.terminate()
        self.process.join()
