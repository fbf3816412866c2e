"""Stands in for the scheduler, the kubelet and the name server, in the namespace "default".

A pod is a process with a new address on the loopback device. Its command, environment, files and probes
come from the API server. A volume is a folder, and /etc/hosts has the endpoints of the headless service.
What would make a kubelet restart or kill a container fails the trial. The preStop hook does not run,
because it only waits for kube-proxy.
"""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
import time
from base64 import b64decode
from collections.abc import Callable
from concurrent.futures import Future
from contextlib import closing
from datetime import UTC, datetime
from http.client import HTTPConnection, HTTPException
from pathlib import Path
from threading import Event, Thread
from typing import Any

from tests.processes import namespaces
from tests.processes.kubernetes.control_plane import CORE, ControlPlane
from tests.processes.pods import SUBNET, replace_name_server

_MACHINE, _SERVICE = "machine", "shoal-nodes"
_HOSTS_BYTES = 4000


def in_background(work: Callable[[], None]) -> Future[None]:
    """Unlike an executor's thread, this one does not delay the exit."""
    outcome: Future[None] = Future()

    def run() -> None:
        try:
            outcome.set_result(work())
        except Exception as problem:
            outcome.set_exception(problem)

    Thread(target=run, daemon=True).start()
    return outcome


class Kubelet:
    def __init__(self, plane: ControlPlane, directory: Path) -> None:
        self.plane, self.directory = plane, directory
        self.pending: set[str] = set()
        """New pods with these names find no machine."""
        self.losing_volumes: set[str] = set()
        """New pods with these names find their volumes empty."""
        self.on_deletion: Callable[[], None] = lambda: None
        self._pods: dict[str, _Pod] = {}
        # Kubernetes refuses endpoints in 127.0.0.0/8.
        namespaces.ip(f"address add {SUBNET}.1/24 dev lo")
        self._hosts = replace_name_server(directory)
        plane.request("POST", "/api/v1/nodes", {"metadata": {"name": _MACHINE}})
        self.tasks: list[Future[None]] = []
        self.tasks.append(in_background(self._follow_pods))

    def _follow_pods(self) -> None:
        while True:
            for name, pod in self.plane.pods().items():
                uid = pod["metadata"]["uid"]
                if "deletionTimestamp" in pod["metadata"]:
                    if uid in self._pods:
                        self._pods[uid].deleted.set()
                elif uid not in self._pods and name not in self.pending:
                    self._pods[uid] = _Pod(self, pod, f"{SUBNET}.{len(self._pods) + 2}")
                    self.tasks.append(in_background(self._pods[uid].run))
            self._publish_names()
            time.sleep(0.5)

    def _publish_names(self) -> None:
        lines = [
            f"{ip} {name}.{_SERVICE}.default.svc.cluster.local {name}.{_SERVICE} {_SERVICE}\n"
            for name, ip, _ in sorted(self.plane.endpoints(_SERVICE))
        ]
        with self._hosts.open("r+") as file:  # one write of a fixed size, so that the file is never empty
            file.write("".join(lines).ljust(_HOSTS_BYTES, "\n"))


class _Pod:
    def __init__(self, kubelet: Kubelet, pod: dict[str, Any], ip: str) -> None:
        self._kubelet, self._request, self._ip = kubelet, kubelet.plane.request, ip
        self._name, self._spec = pod["metadata"]["name"], pod["spec"]
        (self._container,) = self._spec["containers"]
        self._path = f"{CORE}/pods/{self._name}"
        self.deleted = Event()

    def run(self) -> None:
        binding = {"metadata": {"name": self._name}, "target": {"name": _MACHINE}}
        self._request("POST", f"{self._path}/binding", binding)
        self._report(is_ready=False)
        process = self._start()
        self._probe_until_deleted(process)
        deadline = time.monotonic() + self._spec["terminationGracePeriodSeconds"]
        self._kubelet.on_deletion()
        process.terminate()
        assert process.wait(deadline - time.monotonic()) == 0, f"{self._name} did not stop cleanly"
        self._request("DELETE", f"{self._path}?gracePeriodSeconds=0")

    def _start(self) -> subprocess.Popen[bytes]:
        folders = {volume["name"]: self._folder_of(volume) for volume in self._spec["volumes"]}
        mounts = {each["mountPath"]: str(folders[each["name"]]) for each in self._container["volumeMounts"]}
        variables = {each["name"]: self._value_of(each["valueFrom"]) for each in self._container["env"]}

        def expand(word: str) -> str:
            word = re.sub(f"^({'|'.join(mounts)})", lambda match: mounts[match[1]], word)
            return re.sub(r"\$\((\w+)\)", lambda match: variables[match[1]], word)

        words = map(expand, self._container["command"] + self._container["args"])
        with (self._kubelet.directory / f"{self._name}.log").open("ab") as log:
            return subprocess.Popen(
                [*words, "--bind", self._ip, "--bind-source-addr", self._ip],
                cwd=expand(self._container["workingDir"]),
                env={**os.environ, **variables, "PATH": str(Path(sys.executable).parent)},
                stdout=log,
                stderr=log,
            )

    def _folder_of(self, volume: dict[str, Any]) -> Path:
        if "configMap" in volume:
            source = self._request("GET", f"{CORE}/configmaps/{volume['configMap']['name']}")
        else:
            claim = volume["persistentVolumeClaim"]["claimName"]
            source = self._request("GET", f"{CORE}/persistentvolumeclaims/{claim}")
        folder = self._kubelet.directory / self._name / source["metadata"]["uid"]
        if self._name in self._kubelet.losing_volumes and folder.exists():
            shutil.rmtree(folder)
        folder.mkdir(parents=True, exist_ok=True)
        for name, text in source.get("data", {}).items():
            (folder / name).write_text(text)
        return folder

    def _value_of(self, source: dict[str, Any]) -> str:
        if secret := source.get("secretKeyRef"):
            return b64decode(
                self._request("GET", f"{CORE}/secrets/{secret['name']}")["data"][secret["key"]]
            ).decode()
        fields = {"metadata.name": self._name, "metadata.namespace": "default", "status.podIP": self._ip}
        return fields[source["fieldRef"]["fieldPath"]]

    def _probe_until_deleted(self, process: subprocess.Popen[bytes]) -> None:
        readiness = _Probe(self._container, "readinessProbe", self._ip, is_passing=False)
        liveness = _Probe(self._container, "livenessProbe", self._ip, is_passing=True)
        was_ready = False
        while not self.deleted.wait(0.2):
            assert process.poll() is None, f"{self._name} has exited"
            assert liveness.passes(), f"{self._name} has failed its liveness probe"
            if readiness.passes() != was_ready:
                was_ready = not was_ready
                self._report(is_ready=was_ready)

    def _report(self, *, is_ready: bool) -> None:
        ready = {
            "type": "Ready",
            "status": str(is_ready),
            "lastTransitionTime": datetime.now(UTC).isoformat(),
        }
        status = {"phase": "Running", "podIP": self._ip, "podIPs": [{"ip": self._ip}], "conditions": [ready]}
        self._request("PATCH", f"{self._path}/status", {"status": status})


class _Probe:
    def __init__(self, container: dict[str, Any], name: str, ip: str, *, is_passing: bool) -> None:
        self._spec, self._ip, self._is_passing = container[name], ip, is_passing
        ports = {port["name"]: port["containerPort"] for port in container["ports"]}
        self._port = ports[self._spec["httpGet"]["port"]]
        self._due = time.monotonic() + self._spec.get("initialDelaySeconds", 0)
        self._contrary_results = 0

    def passes(self) -> bool:
        """Ask the node if that is due. The verdict changes after enough contrary results in a row."""
        if time.monotonic() >= self._due:
            self._due = time.monotonic() + self._spec["periodSeconds"]
            result = self._ask()
            self._contrary_results = 0 if result == self._is_passing else self._contrary_results + 1
            if self._contrary_results >= self._spec["successThreshold" if result else "failureThreshold"]:
                self._is_passing, self._contrary_results = result, 0
        return self._is_passing

    def _ask(self) -> bool:
        try:
            with closing(HTTPConnection(self._ip, self._port, timeout=self._spec["timeoutSeconds"])) as link:
                link.request("GET", self._spec["httpGet"]["path"])
                return link.getresponse().status == 200
        except (OSError, HTTPException):
            return False
