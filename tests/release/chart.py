"""Installs the Helm chart, deletes a pod and its volume, recovers from two lost volumes, and upgrades under load.

Arguments: the folders of artifacts.py and of the test tools, and an empty folder.
"""

import base64
import ftplib
import io
import json
import os
import ssl
import sys
from pathlib import Path

import kubernetes
from workload import PASSWORD, REPOSITORY, Load, eventually, objects, run, stage, wait_for_cluster

ARTIFACTS, TOOLS, WORK = map(Path, sys.argv[1:4])
VALUES = {
    "image": {"repository": "localhost/argosy"}, "allowSharedHosts": True, "resources": {"requests": {"cpu": "100m", "memory": "100Mi"}},
    "data": {"storageClass": ""}, "files": {"existingClaim": "files"}, "service": {"type": "ClusterIP"}, "serviceMonitor": {"enabled": True},
    "prometheusRule": {"enabled": True}, "dashboard": {"enabled": True},
    "networkPolicy": {"adminFrom": [{"podSelector": {"matchLabels": {"app.kubernetes.io/name": "prometheus"}}}]},
    "ftp": {"enabled": True, "type": "ClusterIP", "passivePorts": {"count": 5}, "spec": {"tls": {"certificates": ["ftp"]}}},
    "objects": [*objects("/srv/argosy"), {"kind": "certificate", "name": "ftp", "spec": {"self_signed": {"names": ["localhost"]}}}],
}


def kubectl(line, **options):
    return run("kubectl", *line.split(), **options)


def on(index):
    return lambda line: kubectl(f"exec argosy-{index} -- argosy {line}")


def address(service):
    return kubectl(f"get service {service} -o jsonpath={{.spec.clusterIP}}")


def define_monitoring_kind(kind):
    plural = f"{kind.lower()}s"
    schema = {"openAPIV3Schema": {"type": "object", "x-kubernetes-preserve-unknown-fields": True}}
    kubectl("create -f -", input=json.dumps({
        "apiVersion": "apiextensions.k8s.io/v1", "kind": "CustomResourceDefinition", "metadata": {"name": f"{plural}.monitoring.coreos.com"},
        "spec": {"group": "monitoring.coreos.com", "scope": "Namespaced", "names": {"kind": kind, "plural": plural},
                 "versions": [{"name": "v1", "served": True, "storage": True, "schema": schema}]},
    }))


def add_volume(mode="ReadWriteOnce"):
    """Adds a volume with the owner and mode that a storage driver would give it."""
    name = f"volume-{os.urandom(4).hex()}"
    run("install", "-d", "-g", "740", "-m", "2770", WORK / name)
    spec = {"capacity": {"storage": "40Gi"}, "accessModes": [mode], "hostPath": {"path": str(WORK / name)}}
    kubectl("create -f -", input=json.dumps({"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": name}, "spec": spec}))
    return WORK / name


def delete_volume(index):
    add_volume()
    kubectl(f"delete --wait=false pvc data-argosy-{index}")
    kubectl(f"delete --ignore-not-found --grace-period=1 pod argosy-{index}")


def helm(version):
    run("helm", "upgrade", "--install", "argosy", next((ARTIFACTS / version).glob("*.tgz")), "--values", "-", input=json.dumps(VALUES))


def wait_for_pods(**expected):
    eventually("the pods", lambda: kubectl("rollout status statefulset argosy --timeout=60s"), 900)
    return [wait_for_cluster(on(index), **expected) for index in range(3)][0]


def transfer_with_ftp(index):
    with ftplib.FTP_TLS(address(f"argosy-ftp-{index}"), "alice", PASSWORD, context=ssl._create_unverified_context(), timeout=30) as client:
        client.prot_p()
        client.trust_server_pasv_ipv4_address = True
        assert client.makepasv()[0] == client.host
        client.storbinary("STOR ftp", io.BytesIO(b"content"))
        return client.size("ftp") == 7


def scrape():
    """Follows the chart's notes, and then reads each pod's metrics as the ServiceMonitor says."""
    run("bash", "-euc", run("helm", "get", "notes", "argosy").partition("CA, once:")[2])
    endpoint = json.loads(kubectl("get servicemonitor argosy -o json"))["spec"]["endpoints"][0]

    def secret(reference):
        return base64.b64decode(json.loads(kubectl(f"get secret {reference['name']} -o json"))["data"][reference["key"]]).decode()

    (WORK / "ca.crt").write_text(secret(endpoint["tlsConfig"]["ca"]["secret"]))
    token = ["--header", f"Authorization: Bearer {secret(endpoint['authorization']['credentials'])}"]
    for index in range(3):
        pod = kubectl(f"get pod argosy-{index} -o jsonpath={{.status.podIP}}")
        curl = ["curl", "-fsS", "--noproxy", "*", "--cacert", WORK / "ca.crt", "--connect-to", f"::{pod}:8443",
                f"https://{endpoint['tlsConfig']['serverName']}:8443/metrics"]
        eventually("named metrics", lambda: 'storage="files"' in run(*curl, *token))
        assert 'storage="files"' not in run(*curl)


def recover(cluster):
    """Follows the manual."""
    for index in 0, 1:
        kubectl(f"delete --wait=false pvc data-argosy-{index}")
        add_volume()
    kubectl("delete --grace-period=1 pod argosy-0 argosy-1")
    eventually("the advice", lambda: "argosy node recover" in kubectl("logs argosy-0"), 300)
    image = kubectl("get pod argosy-2 -o jsonpath={.spec.containers[0].image}")
    kubectl("scale statefulset argosy --replicas 0")
    kubectl("wait --for=delete pod --selector app.kubernetes.io/name=argosy --timeout=100s")
    pod = (REPOSITORY / "packaging/kubernetes/recover.yaml").read_text().replace("IMAGE", image).replace("CLAIM", "data-argosy-2")
    kubectl("create -f -", input=pod)
    kubectl("wait --for=jsonpath={.status.phase}=Succeeded pod/argosy-recover --timeout=100s")
    kubectl("delete pod argosy-recover")
    kubectl("scale statefulset argosy --replicas 3")
    eventually("the jobs to resume", lambda: on(0)("node job resume"), 300)
    wait_for_pods(cluster=cluster)


def test():
    kubectl("label namespace default pod-security.kubernetes.io/enforce=restricted")
    define_monitoring_kind("ServiceMonitor")
    define_monitoring_kind("PrometheusRule")
    files = add_volume("ReadWriteMany")
    claim = {"accessModes": ["ReadWriteMany"], "resources": {"requests": {"storage": "1Gi"}}}
    kubectl("create -f -", input=json.dumps({"apiVersion": "v1", "kind": "PersistentVolumeClaim", "metadata": {"name": "files"}, "spec": claim}))
    for _ in range(3):
        add_volume()

    stage("install")
    helm("current")
    status = wait_for_pods()
    eventually("the objects", lambda: "alice" in on(2)("account list"))
    assert json.loads(kubectl("get poddisruptionbudget argosy -o json"))["status"]["disruptionsAllowed"] == 1

    stage("scrape")
    scrape()

    stage("change the objects")
    VALUES["ftp"]["passiveAddresses"] = [address(f"argosy-ftp-{index}") for index in range(3)]
    helm("current")
    for index in range(3):
        eventually(f"FTP on node {index}", lambda: transfer_with_ftp(index), 200)

    stage("delete a pod and its volume")
    delete_volume(0)
    eventually("the replacement", lambda: "Joined the cluster" in kubectl("logs argosy-0"), 300)
    wait_for_pods(cluster=status["cluster"])

    stage("lose two volumes")
    recover(status["cluster"])

    stage("upgrade")
    server = address("argosy")
    with Load(lambda: server, files / "out"):
        helm("successor")
        wait_for_pods(cluster=status["cluster"], feature_level=status["feature_level"] + 1)
    on(1)("note create n --text hello")
    stage("passed")


if os.getpid() != 1:
    os.execvp("unshare", ["unshare", "--net", "--mount", "--uts", "--pid", "--kill-child", "--mount-proc", sys.executable, "-B", *sys.argv])
stage("start Kubernetes")
# Paths of sockets are limited to about 100 bytes.
run("mount", "--bind", WORK, "/mnt")
WORK = Path("/mnt")
kubernetes.start(WORK, TOOLS, [ARTIFACTS / "sandbox.tar", *ARTIFACTS.glob("*/*-image.tar")])
try:
    test()
except BaseException:
    for line in "get pods,pvc -o wide", "get events", *(f"logs --tail 30 argosy-{index}" for index in range(3)):
        print(f"--- {line}", kubectl(line, check=False)[-5000:], sep="\n")
    raise
