"""A cluster from one-node.sh, and the commands that run in it."""

import contextlib
import json
import pathlib
import subprocess
import tempfile

from rig.processes import run

HERE = pathlib.Path(__file__).resolve().parent


class Cluster(contextlib.ExitStack):
    """With `folder`, it uses a cluster that is running there."""

    def __init__(self, folder=None):
        super().__init__()
        self.namespace = "default"
        self.dir = pathlib.Path(folder or self.enter_context(tempfile.TemporaryDirectory()))
        if not folder:
            process = self.enter_context(subprocess.Popen([HERE / "one-node.sh", self.dir], stdout=subprocess.PIPE))
            # The pipe ends when all processes of the cluster have ended. Then its folder can be removed.
            self.callback(process.stdout.read)
            self.callback(process.kill)
            assert process.stdout.readline() == b"ready\n", "the cluster has not started"

    def run(self, *command, check=True, input=None):
        return run([self.dir / "in", *command], exits=0 if check else None, seconds=600, stdin=input)

    def kubectl(self, *arguments, **options):
        return self.run("kubectl", "--namespace", self.namespace, *arguments, **options)

    def load_image(self, image):
        with subprocess.Popen(["docker", "save", image], stdout=subprocess.PIPE) as saved:
            command = [self.dir / "in", "ctr", "-n", "k8s.io", "images", "import", "-"]
            subprocess.run(command, stdin=saved.stdout, stdout=subprocess.DEVNULL, check=True)

    def pods(self, selector):
        return json.loads(self.kubectl("get", "pods", "--selector", selector, "--output", "json").stdout)["items"]

    def kill(self, pod):
        """Ends a pod as the loss of its machine would: it cannot say goodbye."""
        container = pod["status"]["containerStatuses"][0]["containerID"].removeprefix("containerd://")
        self.run("ctr", "-n", "k8s.io", "tasks", "kill", "--signal", "SIGKILL", container)
        self.kubectl("delete", "pod", pod["metadata"]["name"], "--force", "--grace-period", "0")
