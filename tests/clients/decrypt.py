"""Decrypts a file of an encrypted storage, following only docs/reference/encryption-format.md.

    decrypt.py STORAGE_KEY_IN_HEX < ENCRYPTED > PLAIN
"""

import itertools
import sys

from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from cryptography.hazmat.primitives.keywrap import aes_key_unwrap

header = sys.stdin.buffer.read(88)
if header[:8] != b"ARGOENC\x01":
    sys.exit("not an encrypted file of version 1")
cipher = AESGCM(aes_key_unwrap(bytes.fromhex(sys.argv[1]), header[48:]))
for index in itertools.count():
    full = 16384 - (88 if index == 0 else 0)
    block = sys.stdin.buffer.read(full)
    is_last = len(block) < full
    sys.stdout.buffer.write(cipher.decrypt(block[:12], block[12:], header + index.to_bytes(8, "big") + bytes([is_last])))
    if is_last:
        break
