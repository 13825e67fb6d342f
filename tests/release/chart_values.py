"""Renders the packaged Helm chart with accepted and refused values. Needs no Kubernetes.

Arguments: Helm, and an empty folder.
"""

import base64
import json
import re
import subprocess
import sys
import unittest
from pathlib import Path

import yaml

HELM, WORK = map(Path, sys.argv[1:3])
REPOSITORY = Path(__file__).resolve().parents[2]
SOURCE = REPOSITORY / "packaging/kubernetes/argosy"
PROMETHEUS = [{"namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "monitoring"}}}]
FTP = {"enabled": True, "spec": {"type": "ftp"}}
ADDRESSES = ["192.0.2.1", "192.0.2.2", "192.0.2.3"]
RANGES = ["198.51.100.0/24", "2001:db8::/32"]


def setUpModule():
    subprocess.run([HELM, "package", SOURCE, "--destination", WORK], check=True)


def helm(command, values):
    arguments = [HELM, *command.split(), next(WORK.glob("*.tgz")), "--set=image.repository=localhost/argosy", "--values=-"]
    return subprocess.run(arguments, input=json.dumps(values), capture_output=True, text=True, timeout=60)


def render(**values):
    """Returns the manifests by `KIND/NAME`."""
    result = helm("template argosy", values)
    assert result.returncode == 0, result.stderr
    return {f"{item['kind']}/{item['metadata']['name']}": item for item in yaml.safe_load_all(result.stdout) if item}


def admitted(manifests, port):
    """Returns the peers that the network policy admits to a port, apart from the nodes."""
    policy = manifests["NetworkPolicy/argosy"]["spec"]
    peers = []
    for rule in policy["ingress"]:
        if not rule.get("ports") or any(entry["port"] <= port <= entry.get("endPort", entry["port"]) for entry in rule["ports"]):
            peers += rule.get("from") or ["anyone"]
    peers.remove({"podSelector": policy["podSelector"]})
    return peers


class Chart(unittest.TestCase):
    def test_defaults_and_the_examples_of_the_manual_are_valid(self):
        manual = (REPOSITORY / "docs/operations/kubernetes.md").read_text()
        examples = re.findall(r"```yaml\n(?!args:)(.*?)```", manual, re.S)
        self.assertTrue(examples)
        for values in {}, *map(yaml.safe_load, examples):
            render(**values)
            result = helm("lint --strict", values)
            self.assertEqual(result.returncode, 0, result.stdout + result.stderr)

    def test_unknown_keys_are_refused_in_every_section(self):
        defaults = yaml.safe_load((SOURCE / "values.yaml").read_text())
        sections = [name for name, value in defaults.items() if value and isinstance(value, dict)]
        result = helm("template argosy", {name: {f"typo-{name}-": 1} for name in sections})
        for name in sections:
            self.assertIn(f"typo-{name}-", result.stderr)

    def test_wrong_values_are_refused(self):
        for named, values in [
            ("replica", {"replica": 5}),
            ("replicas", {"replicas": 4}),
            ("digest", {"image": {"digest": "sha256:abc"}}),
            ("targetport", {"service": {"ports": [{"name": "sftp", "port": 22, "targetport": 2022}]}}),
            ("loadBalancerSourceRanges", {"service": {"loadBalancerSourceRanges": ADDRESSES}}),
            ("service.type", {"service": {"type": "NodePort", "loadBalancerSourceRanges": RANGES}}),
            ("ftp.type", {"ftp": FTP | {"type": "ClusterIP", "loadBalancerIPs": ADDRESSES}}),
            ("ftp.type", {"ftp": FTP | {"type": "NodePort"}, "service": {"loadBalancerSourceRanges": RANGES}}),
            ("ftp.loadBalancerIPs", {"ftp": FTP | {"loadBalancerIPs": ADDRESSES[:2]}}),
            ("enabled", {"networkPolicy": {"enabled": None}}),
            # Kubernetes would drop the unknown field, and an empty selector matches everything.
            ("matchLabel", {"networkPolicy": {"adminFrom": [{"namespaceSelector": {"matchLabel": {"a": "b"}}}]}}),
            ("adminFrom", {"serviceMonitor": {"enabled": True}}),
            ("adminFrom", {"service": {"ports": [{"name": "admin", "port": 8443}]}}),
        ]:
            with self.subTest(values):
                result = helm("template argosy", values)
                self.assertNotEqual(result.returncode, 0)
                self.assertIn(named, result.stderr)

    def test_digest_selects_the_image(self):
        digest = "sha256:" + "0" * 64
        for image, suffix in ({}, ""), ({"digest": digest}, f"@{digest}"):
            pod = render(image=image | {"tag": "1.2.3"})["StatefulSet/argosy"]["spec"]["template"]["spec"]
            self.assertEqual(pod["containers"][0]["image"], f"localhost/argosy:1.2.3{suffix}")

    def test_every_load_balancer_has_its_address_and_the_source_ranges(self):
        ftp = FTP | {"loadBalancerIPs": ADDRESSES, "annotations": {"all": "x"}, "nodeAnnotations": [{"first": "y"}, {}, {}]}
        service = {"loadBalancerIP": "192.0.2.9", "loadBalancerSourceRanges": RANGES}
        manifests = render(service=service, ftp=ftp)
        balancers = [item for item in manifests.values() if item.get("spec", {}).get("type") == "LoadBalancer"]
        self.assertEqual([item["spec"]["loadBalancerIP"] for item in balancers], ["192.0.2.9", *ADDRESSES])
        self.assertEqual([item["spec"]["loadBalancerSourceRanges"] for item in balancers], [RANGES] * 4)
        self.assertEqual([list(item["metadata"]["annotations"]) for item in balancers], [[], ["all", "first"], ["all"], ["all"]])
        objects = json.loads(base64.b64decode(manifests["Secret/argosy-objects"]["data"]["objects.yaml"]))
        self.assertEqual([node["passive_address"] for node in objects[0]["spec"]["nodes"].values()], ADDRESSES)

        manifests = render(service=service, ftp=FTP | {"loadBalancerSourceRanges": RANGES[:1]})
        self.assertEqual(manifests["Service/argosy-ftp-2"]["spec"]["loadBalancerSourceRanges"], RANGES[:1])

    def test_admin_port_is_open_only_to_the_listed_peers(self):
        for manifests, peers in (render(), []), (render(networkPolicy={"adminFrom": PROMETHEUS}), PROMETHEUS):
            self.assertEqual(admitted(manifests, 8443), peers)
            self.assertEqual(admitted(manifests, 7400), [])
            for port in 2022, 8442, 8444, 50000:
                self.assertEqual(admitted(manifests, port), ["anyone"])

    def test_files_are_adopted_only_on_request(self):
        objects = [{"kind": "group", "name": "staff"}]
        for adopts, expected in (False, objects), (True, {"objects": objects, "adopt_files": True}):
            secret = render(objects=objects, adoptFiles=adopts)["Secret/argosy-objects"]
            self.assertEqual(json.loads(base64.b64decode(secret["data"]["objects.yaml"])), expected)

    def test_monitoring_has_the_shipped_rules_and_dashboard(self):
        enabled = {"enabled": True}
        manifests = render(serviceMonitor=enabled, prometheusRule=enabled, dashboard=enabled, networkPolicy={"enabled": False})
        rules = yaml.safe_load((REPOSITORY / "packaging/prometheus/alerts.yml").read_text())
        self.assertEqual(manifests["PrometheusRule/argosy"]["spec"], rules)
        dashboard = json.loads((REPOSITORY / "packaging/grafana/argosy.json").read_text())
        self.assertEqual(json.loads(manifests["ConfigMap/argosy-dashboard"]["data"]["argosy.json"]), dashboard)
        endpoint = manifests["ServiceMonitor/argosy"]["spec"]["endpoints"][0]
        self.assertEqual(endpoint["authorization"]["credentials"]["name"], "argosy-monitoring")
        self.assertEqual(sorted(endpoint["tlsConfig"]), ["ca", "serverName"])
        steps = endpoint["relabelings"]
        for label in "pod", "service":
            self.assertTrue(any(step["action"] == "labeldrop" and re.fullmatch(step["regex"], label) for step in steps))


unittest.main(argv=sys.argv[:1])
