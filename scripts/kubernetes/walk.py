#!/usr/bin/env python3
"""Installs, scales, breaks, upgrades and restores the Helm chart, inside scripts/kubernetes/run.

Its arguments are the steps to take; by default all. LOAD_SECONDS says how long each run of the chaos suite lasts.
"""

import contextlib
import json
import os
import secrets
import shutil
import signal
import socket
import ssl
import subprocess
import sys
import time
import urllib.request
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

STATE = Path(os.environ["WORK"]) / "state"
PROGRAMS = Path(os.environ["PROGRAMS"])
LOAD_SECONDS = int(os.environ.get("LOAD_SECONDS", "300"))
DEADLINE_SECONDS = 600
CHART = "deploy/helm/rookery"
CA = STATE / "ca.crt"
TOKEN = STATE / "admin.token"
VALUES = {
    "image": {"repository": "localhost/rookery", "tag": "test"},
    "antiAffinity": "preferred",
    "resources": {"requests": {"cpu": "10m", "memory": "1Gi"}},
    "storage": {"className": "local"},
    "settings": {"cluster.shards": 4, "node.workers": 1},
    "topology": {"fromNodes": True},
    "console": {"enabled": True},
    "backup": {"to": "/backups", "every": "1m", "keep": 2, "claim": "backups", "keySecret": "backup-key"},
}


def run(words: str, *more: str | Path, given: str = "") -> str:
    done = subprocess.run([*words.split(), *more], input=given, text=True, capture_output=True, check=False)
    if done.returncode:
        raise RuntimeError(f"{words}: {done.stderr}")
    return done.stdout


def say(what: str) -> None:
    print(time.strftime("%H:%M:%S"), what, flush=True)


def until(what: str, condition: Callable[[], object]) -> None:
    deadline = time.monotonic() + DEADLINE_SECONDS
    error = None
    while time.monotonic() < deadline:
        try:
            if condition():
                say(what)
                return
        except RuntimeError as failed:
            error = failed
        time.sleep(3)
    raise TimeoutError(what) from error


def rookery(words: str) -> Any:
    return json.loads(run(f"kubectl exec rookery-1 -- rookery {words} --data-dir /var/lib/rookery --output json"))


def items(kind: str) -> Any:
    return json.loads(run(f"kubectl get {kind} --selector app.kubernetes.io/name=rookery --output json"))["items"]


def helm(command: str, options: str = "") -> None:
    values = "--values -" if command == "install" else "--reuse-values"
    run(f"helm {command} rookery {CHART} --wait --timeout 10m {values} {options}", given=json.dumps(VALUES))


def healthy(size: int) -> dict[str, int]:
    """Waits for a healthy cluster of this size. Returns the number of each node."""

    def is_healthy() -> bool:
        status = rookery("cluster status")
        return not status["problems"] and len(status["leases"]) == size == len(items("pods"))

    until(f"{size} healthy nodes", is_healthy)
    return {member["name"]: member["id"] for member in rookery("cluster members")}


def provision() -> None:
    """Creates what an operator would have: volumes, and a key."""
    spec = {"storageClassName": "local", "accessModes": ["ReadWriteOnce", "ReadWriteMany"]}
    objects: dict[str, dict[str, Any]] = {
        "local": {
            "apiVersion": "storage.k8s.io/v1",
            "kind": "StorageClass",
            "provisioner": "kubernetes.io/no-provisioner",
            "allowVolumeExpansion": True,
        },
        "backup-key": {"kind": "Secret", "stringData": {"key": secrets.token_hex(32) + "\n"}},
    }
    for number in range(20):
        folder = STATE / f"volume-{number}"
        folder.mkdir()
        shutil.chown(folder, 10001, 10001)
        volume = {**spec, "capacity": {"storage": "10Gi"}, "hostPath": {"path": str(folder)}}
        objects[folder.name] = {"kind": "PersistentVolume", "spec": volume}
    claim = {**spec, "resources": {"requests": {"storage": "1Gi"}}}
    objects["backups"] = {"kind": "PersistentVolumeClaim", "spec": claim}
    texts = [json.dumps({"apiVersion": "v1", "metadata": {"name": name}, **rest}) for name, rest in objects.items()]
    run("kubectl create --filename -", given="\n".join(texts))


@contextlib.contextmanager
def running(log: Path, *command: str | Path) -> Iterator[subprocess.Popen[bytes]]:
    with log.open("w") as out, subprocess.Popen(command, stdout=out, stderr=out) as process:
        try:
            yield process
        finally:
            process.terminate()


@contextlib.contextmanager
def load(name: str) -> Iterator[None]:
    """Runs the chaos suite meanwhile, and fails if it finds a broken promise."""
    options = f"run --workload queue,qos2,retained --sessions 60 --rate 5 --time {LOAD_SECONDS}"
    hosts = "--hosts mqtts://localhost:8883 --api https://localhost:7947"
    files: list[str | Path] = ["--ca", CA, "--api-token-file", TOKEN, "--out", STATE / name]
    began = time.monotonic()
    log = STATE / f"{name}.log"
    with running(log, PROGRAMS / "chaos", *options.split(), *hosts.split(), *files) as chaos:
        until("the load runs", lambda: chaos.poll() is not None or "break the cluster now" in log.read_text())
        assert chaos.poll() is None, log.read_text()
        yield
        assert time.monotonic() - began < LOAD_SECONDS, "the load has ended too early: raise LOAD_SECONDS"
        assert chaos.wait() == 0, log.read_text()
    print(log.read_text())


def install() -> None:
    helm("install")
    healthy(3)
    assert {(it["region"], it["zone"]) for it in rookery("cluster members")} == {("eu", "eu-a")}
    CA.write_text(run("kubectl exec rookery-0 -- cat /var/lib/rookery/pki/ca.crt"))
    TOKEN.write_text(run("kubectl exec rookery-0 -- rookery token create walk --data-dir /var/lib/rookery"))
    trust = ssl.create_default_context(cafile=CA)
    with urllib.request.urlopen("https://localhost:7949/console/", context=trust) as page:
        assert b"<html" in page.read()
    trust.wrap_socket(socket.create_connection(("localhost", 8883)), server_hostname="rookery.default.svc").close()


def scale() -> None:
    first = healthy(3)
    with load("scale"):
        helm("upgrade", "--set nodes=6")
        healthy(6)
        # A shrink that is taken back leaves pods that terminate together.
        run("kubectl scale statefulset/rookery --replicas 3")
        until("pods terminate", lambda: "deletionTimestamp" in items("pods")[3]["metadata"])
        run("kubectl scale statefulset/rookery --replicas 6")
        until("they have returned", lambda: all("deletionTimestamp" not in pod["metadata"] for pod in items("pods")))
        healthy(6)
        run("kubectl scale statefulset/rookery --replicas 3")
        assert healthy(3) == first
    helm("upgrade", "--set nodes=3")


def faults() -> None:
    first = healthy(3)
    with load("faults"):
        helm("upgrade", "--set podAnnotations.restarted=once")
        run("kubectl rollout status statefulset/rookery --timeout 10m")
        assert healthy(3) == first, "a rolling update removes no node"
        run("kubectl delete pvc data-rookery-0 --wait=false")
        run("kubectl delete pod rookery-0")
        assert healthy(3)["rookery-0"] > max(first.values()), "a new node replaces the lost volume"


def crash() -> None:
    containers = items("pods")[2]["status"]["containerStatuses"]
    (container,) = [it["containerID"].split("/")[-1] for it in containers if it["name"] == "rookery"]
    run(f"ctr --namespace k8s.io tasks kill --signal {signal.SIGKILL.value} {container}")
    until("the watchdog notices", lambda: "process has ended" in run("kubectl logs rookery-2 -c watchdog"))
    others = ["kubectl logs rookery-0", "kubectl logs rookery-1"]
    until("the others have its report", lambda: any("rookery-2 has crashed" in run(log) for log in others))
    healthy(3)


def volumes() -> None:
    # After the step `scale`, the fourth volume has a removed node.
    helm("upgrade", "--force-conflicts --set nodes=4 --set storage.growTo=20Gi")
    healthy(4)
    wanted = {"requests": {"storage": "20Gi"}}
    until("the claims have grown", lambda: all(claim["spec"]["resources"] == wanted for claim in items("pvc")[:4]))
    helm("upgrade", "--set autoscaling.enabled=true --set nodes=3")
    assert items("statefulsets")[0]["spec"]["replicas"] == 4, "the autoscaler decides"


def restore() -> None:
    rookery("namespace create kept")
    created = time.monotonic()

    def is_backed_up() -> bool:
        elapsed = time.monotonic() - created
        age = rookery("cluster status")["backups"]["age"]
        return age is not None and age + 1 < elapsed

    until("a new backup exists", is_backed_up)
    run("helm uninstall rookery")
    until("the pods are gone", lambda: not items("pods"))
    run("kubectl delete pvc,secret --selector app.kubernetes.io/name=rookery")
    folder = STATE / run("kubectl get pvc backups --output jsonpath={.spec.volumeName}").strip() / "restored"
    folder.mkdir()
    shutil.chown(folder, 10001, 10001)
    helm("install", "--set restore.from=/backups --set backup.to=/backups/restored")
    healthy(3)
    rookery("namespace describe kept")


def main() -> None:
    assert os.environ.get("KUBECONFIG") == str(STATE / "kubeconfig"), "this runs only inside scripts/kubernetes/run"
    steps = {step.__name__: step for step in [provision, install, scale, faults, crash, volumes, restore]}
    balancer = Path(__file__).with_name("balancer.py")
    with running(STATE / "balancer.log", sys.executable, balancer, "rookery-ready.default.svc", "8883", "7947", "7949"):
        for name in sys.argv[1:] or steps:
            say(f"== {name}")
            steps[name]()
    say("all steps have passed")


if __name__ == "__main__":
    main()
