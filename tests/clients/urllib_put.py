"""Uploads a file with urllib, which sends its credentials only after a 401."""

import ssl
import urllib.request

from client import ARGS

passwords = urllib.request.HTTPPasswordMgrWithDefaultRealm()
passwords.add_password(None, ARGS["url"], ARGS["account"], ARGS["password"])
opener = urllib.request.build_opener(
    urllib.request.HTTPBasicAuthHandler(passwords),
    urllib.request.HTTPSHandler(context=ssl._create_unverified_context()),
)
with open(ARGS["file"], "rb") as file:
    opener.open(urllib.request.Request(ARGS["url"], file.read(), method="PUT"), timeout=60).close()
