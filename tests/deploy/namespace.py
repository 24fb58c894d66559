"""A namespace of the test cluster, and a directory with the files that its operator keeps."""

import json
import os
import re
import secrets
import subprocess
import time
from contextlib import contextmanager
from itertools import pairwise
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TIMEOUT_SECONDS = 600
IN_POD = "kubectl exec -i load -- /venv/bin/python /script/in_pod.py"


def eventually(read, holds=bool):
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while not holds(result := read()):
        assert time.monotonic() < deadline, f"timed out with {result}"
        time.sleep(2)
    return result


class Namespace:
    def __init__(self, directory, kubeconfig):
        self.name = f"tenure-test-{secrets.token_hex(3)}"
        self.directory = directory
        (directory / "deploy").symlink_to(ROOT / "deploy")

        # Helm's variables could name another cluster, and Tenure's another coordinator.
        self.env = {k: v for k, v in os.environ.items() if not k.startswith(("HELM_", "TENURE_"))}
        self.env["PATH"] = f"{Path(os.environ['TENURE_BIN']).parent}:{os.environ['PATH']}"
        self.env["KUBECACHEDIR"] = str(directory / "cache")

        # The commands change a private copy.
        self.env["KUBECONFIG"] = str(kubeconfig)
        self.run("umask 077; kubectl config view --flatten --minify > kubeconfig")
        self.env["KUBECONFIG"] = str(directory / "kubeconfig")
        self.run(f"kubectl config set-context --current --namespace {self.name}")

        self.values = {}

    def attempt(self, command, stdin=""):
        return subprocess.run(
            ["bash", "-o", "pipefail", "-c", command],
            cwd=self.directory,
            env=self.env,
            input=stdin,
            capture_output=True,
            text=True,
            timeout=2 * TIMEOUT_SECONDS,
        )

    def run(self, command, stdin=""):
        done = self.attempt(command, stdin)
        assert done.returncode == 0, f"{command}\n{done.stdout}{done.stderr}"
        return done.stdout

    def repeat(self, command):
        """Repeats a command until it succeeds."""
        return eventually(lambda: self.attempt(command), lambda done: done.returncode == 0).stdout

    def apply(self, manifest, image):
        """Applies a manifest with another image."""
        self.run("kubectl apply -f -", re.sub(r"(?m)^( *image:) .*$", rf"\1 {image}", manifest))

    def set_values(self, **values):
        self.values |= values
        (self.directory / "values.yaml").write_text(json.dumps(self.values))

    def helm(self, verb, options=""):
        self.run(f"helm {verb} tenure deploy/helm -f values.yaml {options}")

    def uninstall(self):
        """Removes the nodes with their data. A claim is deleted only after its pod has ended."""
        self.run("helm uninstall tenure --ignore-not-found")
        self.run("kubectl delete pvc -l app=tenure")

    def pods(self, app):
        """The UID and restart count of each pod, which change when its process is replaced."""
        pods = json.loads(self.run(f"kubectl get pods -l app={app} -o json"))["items"]
        return {
            pod["metadata"]["name"]: (
                pod["metadata"]["uid"],
                sum(one["restartCount"] for one in pod["status"].get("containerStatuses", [])),
            )
            for pod in pods
        }

    def tenure(self, arguments, pod="tenure-0"):
        return json.loads(self.repeat(f"kubectl exec {pod} -- tenure {arguments} --output json"))

    def healthy(self, release="tenure"):
        """Waits for the end of a rollout and for a cluster without problems; returns its status."""
        self.run(f"kubectl rollout status sts/{release} --timeout {TIMEOUT_SECONDS}s")
        return self.tenure("cluster", f"{release}-0")

    def audit(self):
        return self.run(f"{IN_POD} audit").strip()

    @contextmanager
    def port_forward(self, target):
        """Yields the local address of the client port of a pod or Service."""
        command = ["kubectl", "port-forward", target, ":7400"]
        with subprocess.Popen(command, env=self.env, stdout=subprocess.PIPE, text=True) as kubectl:
            try:
                yield "localhost:" + re.search(r":(\d+) ->", kubectl.stdout.readline())[1]
            finally:
                kubectl.terminate()

    @contextmanager
    def keeping_the_majority(self):
        """Checks that a node is away during the block, but never two at once."""
        nodes = " ".join(map(str, self.values["nodes"]))
        command = f"{IN_POD} monitor {nodes}".split()
        pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True}

        with subprocess.Popen(command, env=self.env, **pipes) as monitor:
            eventually(lambda: json.loads(monitor.stdout.readline()), lambda away: not away)
            yield
            samples = [set(json.loads(line)) for line in monitor.communicate()[0].splitlines()]

        assert monitor.returncode == 0
        assert any(samples), "the monitor saw no node restart"
        # A new leader lists every node as unreachable until its first heartbeat returns.
        assert all(len(first & second) < 2 for first, second in pairwise(samples)), samples
