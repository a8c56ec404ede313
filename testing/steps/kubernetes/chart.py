#!/usr/bin/env python3
"""Installs the Helm chart and examples/kubernetes on a real cluster of one node, and disturbs them under checked load.

    chart.py [--image wardkeep] [--stores postgresql volume]

No call may fail, and `wardkeep status` has to be well again without a command. It needs what one-node.sh needs, helm,
and the images of testing/interop/docker/{images,python-image,postgres-image}.sh.
"""

import argparse
import json
import subprocess
import time
import tomllib

from cluster import HERE, Cluster
from rig import ROOT
from rig.checks import until

VERSION = tomllib.loads((ROOT / "Cargo.toml").read_text())["workspace"]["package"]["version"]
SUPERVISORS = "app.kubernetes.io/component=supervisor"
CALLERS = ["caller", "tls-caller"]


def load_images(cluster, image):
    def docker(*arguments, **options):
        subprocess.run(["docker", *arguments], check=True, capture_output=True, **options)

    docker("tag", image, f"wardkeep:{VERSION}")
    docker("build", "--tag", "notes:1", ROOT / "examples/own-project")
    caller = b'FROM notes:1\nCOPY load.py .\nCMD ["python", "load.py"]\n'
    docker("build", "--tag", "caller:1", "--file", "-", HERE, input=caller)
    docker("build", "--tag", "notes:2", "-", input=b"FROM notes:1\nRUN echo '# the next release' >>app.py\n")
    for name in [f"wardkeep:{VERSION}", "notes:1", "notes:2", "caller:1", "postgres:15-bookworm"]:
        cluster.load_image(name)
    docker("rmi", "caller:1", "notes:2", "notes:1")


class Release:
    """The chart and the examples, in a namespace of their own."""

    def __init__(self, cluster, store):
        self.cluster, self.kubectl, self.store = cluster, cluster.kubectl, store
        self.values = ["--set", "postgresql.url=postgres://wardkeep@db.default/fleet"] if store == "postgresql" else []
        cluster.namespace = store

    def helm(self, verb, *more):
        chart = ROOT / "deploy/helm/wardkeep"
        self.cluster.run("helm", verb, "wardkeep", chart, "--namespace", self.store, "--wait", *self.values, *more)

    def wardkeep(self, *arguments):
        return self.kubectl("exec", "wardkeep-0", "-c", "supervisor", "--", "/wardkeep", *arguments, check=False)

    def status(self):
        return json.loads(self.wardkeep("status", "-o", "json").stdout or "{}")

    def is_well(self):
        """Whether wardkeep has no problem, and knows exactly the pods that exist."""
        status, pods = self.status(), self.cluster.pods("app=notes")
        names = sorted(node["name"] for node in status.get("nodes", []))
        return status.get("problems") == [] and names == sorted(pod["metadata"]["name"] for pod in pods)

    def counts(self):
        lines = [self.kubectl("logs", pod, "-c", "caller", "--tail", "1", check=False).stdout for pod in CALLERS]
        return [json.loads(line) for line in lines] if all(line.startswith("{") for line in lines) else None

    def settle(self):
        for name in ["deployment/notes", "deployment/wardkeep-proxy", "statefulset/wardkeep"]:
            self.kubectl("rollout", "status", name, "--timeout", "5m")
        until(self.is_well, "`status` to be well", 240, pause=1)

    def step(self, name, action):
        begun = time.monotonic()
        action()
        self.settle()
        took = time.monotonic() - begun
        # Calls that the step has left hanging fail within 10 s.
        before = until(self.counts, "the callers", 240, pause=1)
        time.sleep(11)
        after = self.counts()
        assert all(now["failed"] == 0 and now["good"] > then["good"] for then, now in zip(before, after)), after
        assert self.is_well()
        print(
            f"{self.store}: {name}: well after {took:.0f} s; {sum(it['good'] for it in after)} calls so far, none failed",
            flush=True,
        )

    def install(self):
        self.kubectl("create", "namespace", self.store)
        self.kubectl("apply", "--filename", HERE / "secrets.yaml")
        if self.store == "volume":
            self.kubectl("apply", "--filename", "-", input=json.dumps(self.volume()))
        # The pods of the service come first, and have to wait for their Secret.
        self.kubectl("apply", "--filename", ROOT / "examples/kubernetes/notes.yaml")
        self.helm("install")
        self.settle()
        self.kubectl("apply", "--filename", ROOT / "examples/kubernetes/caller.yaml")
        self.kubectl("apply", "--filename", HERE / "tls-caller.yaml")

    def volume(self):
        folder = self.cluster.dir / f"volume-{time.time_ns()}"
        folder.mkdir()
        anywhere = {"matchExpressions": [{"key": "kubernetes.io/hostname", "operator": "Exists"}]}
        spec = {
            "capacity": {"storage": "2Gi"},
            "accessModes": ["ReadWriteOnce"],
            "local": {"path": str(folder)},
            "nodeAffinity": {"required": {"nodeSelectorTerms": [anywhere]}},
        }
        return {"apiVersion": "v1", "kind": "PersistentVolume", "metadata": {"name": folder.name}, "spec": spec}

    def scale(self, replicas):
        self.kubectl("scale", "deployment/notes", "--replicas", str(replicas))
        until(lambda: len(self.cluster.pods("app=notes")) == replicas, f"{replicas} pods", 240, pause=1)

    def delete_pod(self):
        self.kubectl("delete", "pod", self.cluster.pods("app=notes")[0]["metadata"]["name"])

    def kill_leader(self):
        pods = self.cluster.pods(SUPERVISORS)
        leader = self.status()["supervisor"]["machine"]
        self.cluster.kill(next(pod for pod in pods if pod["metadata"]["name"] == leader))

    def upgrade(self):
        ours = "app.kubernetes.io/name=wardkeep"
        before = {pod["metadata"]["uid"] for pod in self.cluster.pods(ours)}
        self.helm(
            "upgrade", "--set", 'supervisor.config=memory_window = "5m"', "--set", "proxy.podAnnotations.try=second"
        )
        until(
            lambda: not before & {pod["metadata"]["uid"] for pod in self.cluster.pods(ours)}, "new pods", 240, pause=1
        )

    def revoke_token(self):
        def token():
            return self.kubectl("get", "secret", "wardkeep-node", "--output", "jsonpath={.data.token}").stdout

        old = token()
        for entry in json.loads(self.wardkeep("tls", "ls", "-o", "json").stdout)["entries"]:
            if entry["kind"] == "token":
                assert self.wardkeep("tls", "revoke", entry["id"]).returncode == 0
        until(lambda: token() != old, "a new token in the Secret", 240, pause=1)
        self.scale(6)

    def lose_all_pods(self):
        self.kubectl("delete", "pod", *CALLERS)
        self.scale(0)
        # Longer than pods that are gone are remembered.
        time.sleep(25)
        status = self.wardkeep("status")
        assert status.returncode == 1 and "no node hosts notes" in status.stdout, status
        print(status.stdout)
        self.scale(1)
        self.settle()
        print(f"{self.store}: a service without pods is an alarm, until it has one again", flush=True)

    def check(self):
        self.step("install", self.install)
        self.step("a rolling update", lambda: self.kubectl("set", "image", "deployment/notes", "notes=notes:2"))
        self.step("a deleted pod", self.delete_pod)
        self.step("a killed pod", lambda: self.cluster.kill(self.cluster.pods("app=notes")[0]))
        self.step("scale to 1", lambda: self.scale(1))
        self.step("scale to 5", lambda: self.scale(5))
        self.step("the leader's pod killed", self.kill_leader)
        self.step("helm upgrade", self.upgrade)
        self.step("a new pod after all tokens were revoked", self.revoke_token)
        self.lose_all_pods()
        self.kubectl("delete", "namespace", self.store)

    def describe(self):
        print(self.kubectl("get", "pods", "--output", "wide", check=False).stdout, self.wardkeep("status").stdout)
        print(self.wardkeep("events", "-n", "30").stdout, self.counts())


def main():
    parser = argparse.ArgumentParser()
    parser.add_argument("--image", default="wardkeep")
    parser.add_argument("--stores", nargs="+", choices=["postgresql", "volume"], default=["postgresql", "volume"])
    parser.add_argument("--cluster", help="the folder of a one-node.sh that is running")
    arguments = parser.parse_args()
    with Cluster(arguments.cluster) as cluster:
        load_images(cluster, arguments.image)
        until(
            lambda: cluster.kubectl("get", "serviceaccount", "default", check=False).returncode == 0,
            "the namespace",
            240,
            pause=1,
        )
        cluster.kubectl("apply", "--filename", HERE / "database.yaml")
        cluster.kubectl("wait", "--for", "condition=Ready", "pod/db", "--timeout", "3m")
        for store in arguments.stores:
            release = Release(cluster, store)
            try:
                release.check()
            except Exception:
                release.describe()
                raise


main()
