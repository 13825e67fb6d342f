"""A Kubernetes cluster of one node, with a real kubelet and containerd. It must run in namespaces of its own."""

import json
import os
import subprocess
from pathlib import Path

from workload import eventually, run

HOST, PODS, SERVICES = "10.88.0.1", "10.88.0.0/24", "10.96.0.0/24"


def isolate(folder):
    """Keeps the kubelet from changing the machine's control groups, kernel settings and files."""
    run("hostname", "kubelet")
    run("mount", "--make-rshared", "/")
    for line in Path("/proc/mounts").read_text().splitlines():
        if line.split()[2].startswith("cgroup"):
            run("mount", "-o", "remount,bind,ro", line.split()[1])
    for path in "vm", "kernel/keys":
        run("mount", "--bind", "-o", "ro", f"/proc/sys/{path}", f"/proc/sys/{path}")
    # It writes no setting that already has the value that it wants.
    for path, value in {"vm/overcommit_memory": 1, "kernel/panic": 10, "kernel/panic_on_oops": 1}.items():
        (file := folder / Path(path).name).write_text(f"{value}\n")
        run("mount", "--bind", file, f"/proc/sys/{path}")
    for path in "/run", "/var/log", "/var/lib", "/opt", "/usr/libexec":
        run("mount", "-t", "tmpfs", "tmpfs", path)
    network = ["link set lo up", "link add cni0 address 02:00:00:00:00:fe up type bridge", f"address add {HOST}/24 dev cni0", f"route add {SERVICES} dev cni0"]
    run("ip", "-batch", "-", input="\n".join(network) + "\n")


def write_configuration(folder):
    bridge = {"type": "bridge", "bridge": "cni0", "hairpinMode": True, "ipam": {"type": "host-local", "subnet": PODS, "routes": [{"dst": SERVICES}]}}
    files = {
        "tokens.csv": "token,admin,1,system:masters\n",
        "service-accounts.key": run("openssl", "genrsa", "2048"),
        "kubeconfig": {
            "apiVersion": "v1", "kind": "Config", "current-context": "test",
            "contexts": [{"name": "test", "context": {"cluster": "test", "user": "test"}}],
            "clusters": [{"name": "test", "cluster": {"server": f"https://{HOST}:6443", "insecure-skip-tls-verify": True}}],
            "users": [{"name": "test", "user": {"token": "token"}}],
        },
        "cni/bridge.conflist": {"cniVersion": "0.4.0", "name": "pods", "plugins": [bridge]},
        # Without this option, runc fails on read-only control groups.
        "runc": '#!/bin/sh\nexec /usr/sbin/runc --rootless=true "$@"\n',
        "containerd.toml": f"""version = 2
            root = "{folder}/containerd"
            [plugins."io.containerd.grpc.v1.cri"]
            sandbox_image = "localhost/sandbox:1"
            disable_apparmor = true
            disable_cgroup = true
            restrict_oom_score_adj = true
            cni = {{ bin_dir = "/usr/lib/cni", conf_dir = "{folder}/cni" }}
            containerd.runtimes.runc = {{ runtime_type = "io.containerd.runc.v2", options = {{ BinaryName = "{folder}/runc" }} }}
        """,
        "kubelet.json": {
            "apiVersion": "kubelet.config.k8s.io/v1beta1", "kind": "KubeletConfiguration", "featureGates": {"KubeletInUserNamespace": True},
            "authentication": {"anonymous": {"enabled": True}, "webhook": {"enabled": False}}, "authorization": {"mode": "AlwaysAllow"},
            "cgroupsPerQOS": False, "enforceNodeAllocatable": [], "failSwapOn": False, "oomScoreAdj": 0, "makeIPTablesUtilChains": False,
            "evictionHard": {"nodefs.available": "1%"}, "imageGCHighThresholdPercent": 100, "syncFrequency": "10s",
            "clusterDNS": [HOST], "clusterDomain": "cluster.local", "resolvConf": "",
        },
        "Corefile": f"cluster.local {{\nbind {HOST}\nkubernetes cluster.local {{\nkubeconfig {folder}/kubeconfig test\nttl 2\n}}\n}}\n",
    }
    (folder / "cni").mkdir()
    for name, content in files.items():
        (folder / name).write_text(content if isinstance(content, str) else json.dumps(content))
    (folder / "runc").chmod(0o755)


def start(folder, tools, images):
    """Starts the cluster with its state in `folder`, and imports the archives `images`."""
    os.environ.update(PATH=f"{tools}/kubernetes/bin:{os.environ['PATH']}:/usr/sbin", KUBECONFIG=f"{folder}/kubeconfig", HOME=str(folder))
    for name in [name for name in os.environ if name.lower().endswith("_proxy")]:
        del os.environ[name]
    isolate(folder)
    write_configuration(folder)

    def spawn(line):
        with open(folder / f"{line.split()[0]}.log", "w") as log:
            subprocess.Popen(line.split(), cwd=folder, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    spawn("etcd --data-dir etcd --unsafe-no-fsync")
    spawn("containerd --config containerd.toml")
    spawn(f"""kube-apiserver --etcd-servers=http://127.0.0.1:2379 --cert-dir=certificates --advertise-address={HOST} --token-auth-file=tokens.csv
        --authorization-mode=RBAC --service-cluster-ip-range={SERVICES} --kubelet-preferred-address-types=InternalIP --service-account-issuer=https://test
        --service-account-key-file=service-accounts.key --service-account-signing-key-file=service-accounts.key""")
    eventually("the API server", lambda: run("kubectl", "get", "--raw", "/readyz"), 300)
    for image in images:
        run("ctr", "--namespace", "k8s.io", "images", "import", image)
    common = "--kubeconfig kubeconfig --leader-elect=false --secure-port=0"
    spawn(f"kube-controller-manager {common} --service-account-private-key-file=service-accounts.key --root-ca-file=certificates/apiserver.crt")
    spawn(f"kube-scheduler {common}")
    spawn(f"kubelet --kubeconfig kubeconfig --config kubelet.json --root-dir {folder}/kubelet --cert-dir kubelet-certificates --node-ip {HOST}")
    spawn(f"""kube-proxy --kubeconfig kubeconfig --proxy-mode nftables --cluster-cidr {PODS} --oom-score-adj 0 --conntrack-max-per-core 0
        --conntrack-tcp-timeout-established 0 --conntrack-tcp-timeout-close-wait 0""")
    spawn("coredns -conf Corefile")
    eventually("the kubelet", lambda: " Ready" in run("kubectl", "get", "node", "kubelet"), 300)
