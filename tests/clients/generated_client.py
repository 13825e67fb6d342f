"""Checks that the generated client in the working directory reads every list, and neither adds nor drops a field."""

import importlib
import json
import os
import re
import ssl
from pathlib import Path

from argosy_client import AuthenticatedClient, models

TLS = ssl.create_default_context(cafile="ca.crt")
CLIENT = AuthenticatedClient(os.environ["ARGOSY_URL"], token=os.environ["ARGOSY_TOKEN"], verify_ssl=TLS)
PATHS = json.loads(Path("openapi.json").read_text())["paths"]


def module_of(operation):
    name = re.sub("[A-Z]", lambda match: "_" + match[0].lower(), operation["operationId"])
    return importlib.import_module(f"argosy_client.api.{operation['tags'][0].replace('-', '_')}.{name}")


def call(operation, **arguments):
    response = module_of(operation).sync_detailed(client=CLIENT, **arguments)
    assert response.status_code == 200, (operation["operationId"], response.content)
    return response.parsed


def comparable(value):
    """Python writes the fraction and the zone of a time differently."""
    return re.sub(r'(T\d\d:\d\d:\d\d)[^"]*', r"\1", json.dumps(value, sort_keys=True))


def check_put(operation, shown):
    model = operation["requestBody"]["content"]["application/json"]["schema"]["$ref"].split("/")[-1]
    body = getattr(models, model).from_dict(shown)
    assert comparable(body.to_dict()) == comparable(shown), (body.to_dict(), shown)

    plan = call(operation, name=shown["name"], body=body, dry_run=True).plan
    assert all(change.action == "unchanged" for change in plan.changes), plan


for methods in PATHS.values():
    for operation in methods.values():
        module_of(operation)

account = PATHS["/api/v1/accounts/{name}"]
spec = models.AccountSpecInput(enabled=False, allowed_networks=["10.0.0.0/8"], email="a@example.com")
assert set(spec.to_dict()) == {"enabled", "allowed_networks", "email"}, spec.to_dict()
call(account["put"], name="patched", body=models.AccountInput(spec=spec))

before = call(account["get"], name="patched").spec.to_dict()
call(account["patch"], name="patched", body=models.AccountPatch(spec=models.AccountSpecPatch(description="new", email=None)))
assert call(account["get"], name="patched").spec.to_dict() == before | {"description": "new", "email": None}

bank = models.StorageSpecSftpInput(type_="sftp", host="localhost", username="us", password="secret")
call(PATHS["/api/v1/storages/{name}"]["put"], name="bank", body=models.StorageInput(spec=bank))

for path, methods in PATHS.items():
    content = methods.get("get", {}).get("responses", {}).get("200", {}).get("content", {})
    if "{" in path or "application/json" not in content or path.endswith(("/diff", "/openapi.json")):
        continue

    response = module_of(methods["get"]).sync_detailed(client=CLIENT)
    assert response.status_code == 200, (path, response.content)
    assert comparable(response.parsed.to_dict()) == comparable(json.loads(response.content)), path

    if put := PATHS.get(path + "/{name}", {}).get("put"):
        for shown in response.parsed.objects:
            check_put(put, shown.to_dict())
