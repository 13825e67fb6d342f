"""Addresses of the managed host, and connections from it."""

import errno
import ipaddress
import socket

# In seconds.
CONNECT_TIMEOUT = 5


def ip(host):
    """Returns the parsed address, or None for a DNS name."""
    try:
        return ipaddress.ip_address(host)
    except ValueError:
        return None


def normalize(host):
    return str(ip(host) or host.lower())


def endpoint(host, port):
    return f"[{normalize(host)}]:{port}" if ":" in host else f"{normalize(host)}:{port}"


def split(address):
    host, _separator, port = address.rpartition(":")
    return host.strip("[]"), int(port)


def bind_error(host, port=0):
    """Returns the error number with which listening would fail, or None. A DNS name stands for all addresses."""
    try:
        with socket.socket(socket.AF_INET6 if ":" in host else socket.AF_INET) as probe:
            probe.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            probe.bind((host if ip(host) else "", port))
    except OSError as error:
        return error.errno
    return None


def is_own(host):
    return bind_error(host) is None


def is_in_use(address):
    return bind_error(*split(address)) == errno.EADDRINUSE


def connect_error(address, is_listening):
    """Returns why an address cannot be reached, or None. Until a program listens there, a refusal shows that packets arrive."""
    try:
        socket.create_connection(split(address), CONNECT_TIMEOUT).close()
    except ConnectionRefusedError as error:
        return str(error) if is_listening else None
    except OSError as error:
        return str(error)
    return None
