"""A stand-in for the kubelet and cluster DNS, which runs the pods of one namespace with Podman and the real image.

It honors a pod's arguments, variables, volumes, security context, readiness probe and preStop hook. It works only during `wait`.
"""

from __future__ import annotations

import base64
import json
import os
import re
from collections import defaultdict
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from tests.deploy.containers import Containers, built_image, exit_code, logs, podman
from tests.deploy.control_plane import Kubernetes
from tests.deploy.service_network import ServiceNetwork
from tests.kit.waiting import wait_until

LONG_AGO = "2020-01-01T00:00:00Z"
"""Reported as the time at which a pod became ready, so that `minReadySeconds` causes no wait."""


@dataclass
class RunningPod:
    manifest: dict
    host: int
    container: str
    is_ready: bool = False

    @property
    def name(self) -> str:
        return self.manifest["metadata"]["name"]

    @property
    def spec(self) -> dict:
        return self.manifest["spec"]["containers"][0]

    def port(self, name: str) -> int:
        return next(each["containerPort"] for each in self.spec["ports"] if each["name"] == name)

    def is_selected_by(self, service: dict) -> bool:
        return service["spec"]["selector"].items() <= self.manifest["metadata"]["labels"].items()


class Kubelet:
    def __init__(
        self, api: Kubernetes, network: ServiceNetwork, containers: Containers, directory: Path
    ) -> None:
        self.api = api
        self.network = network
        self.pods: dict[str, RunningPod] = {}
        """By UID."""
        self._containers = containers
        self._directory = directory
        self._domain = f"{api.namespace}.svc.cluster.local"

    def wait(self, condition: Callable[[], object]) -> None:
        """Each poll starts Podman or curl for every pod, which takes CPU time from the pods."""
        wait_until(lambda: self._synchronize() or condition(), every_s=1.5)

    def wait_until_ready(self, count: int, *, replacing=()) -> None:
        """Wait until there are `count` pods, all are ready, and none is one of `replacing`."""
        self.wait(
            lambda: (
                [pod.is_ready for pod in self.pods.values()] == [True] * count
                and not any(pod in replacing for pod in self.pods.values())
            )
        )

    def pod(self, name: str) -> RunningPod:
        return next(pod for pod in self.pods.values() if pod.name.startswith(name))

    def execute(self, name: str, command: str) -> str:
        return podman("exec", self.pod(name).container, *command.split()).stdout

    def run_cron_job(self, name: str) -> None:
        """Run the pod of a CronJob to its successful end."""
        found = self.api.run("kubectl", "get", "cronjob", name, "--output=json").stdout
        template = json.loads(found)["spec"]["jobTemplate"]["spec"]["template"]
        job = self._start(template | {"metadata": {"name": name}}).container
        assert podman("wait", job).stdout.strip() == "0", logs(job)

    def url(self, service_name: str) -> str:
        """Return the URL of a ready pod that the Service selects."""
        service = self.api.get(f"services/{service_name}")
        pod = next(
            pod for pod in self.pods.values() if pod.is_ready and pod.is_selected_by(service)
        )
        (port,) = service["spec"]["ports"]
        address = self.network.address(pod.host)
        return f"{port['appProtocol']}://{address}:{pod.port(port['targetPort'])}"

    def _synchronize(self) -> None:
        wanted = {pod["metadata"]["uid"]: pod for pod in self.api.get("pods")["items"]}
        for uid in self.pods.keys() - wanted:
            self._stop(self.pods.pop(uid))
        for uid in sorted(wanted.keys() - self.pods):
            self.pods[uid] = self._start(wanted[uid])
        self._publish_names()
        for pod in self.pods.values():
            self._probe(pod)

    def _start(self, manifest: dict) -> RunningPod:
        spec, names = manifest["spec"], [manifest["metadata"]["name"]]
        if "subdomain" in spec:
            names.insert(0, f"{spec['hostname']}.{spec['subdomain']}.{self._domain}")
        host, options = self.network.attach(*names)
        (container,) = spec["containers"]
        user, limits = spec["securityContext"], container["securityContext"]
        options += [f"--user={user['runAsUser']}:{user['runAsGroup']}"]
        options += [f"--group-add={user['fsGroup']}", "--security-opt=no-new-privileges"]
        options += [f"--read-only={limits['readOnlyRootFilesystem']}", "--read-only-tmpfs=false"]
        options += [f"--cap-drop={name}" for name in limits["capabilities"]["drop"]]
        fields = {"metadata.name": names[-1], "status.podIP": self.network.address(host)}
        options += [f"--env={name}={value}" for name, value in self._variables(container, fields)]
        volumes = {volume["name"]: volume for volume in spec["volumes"]}
        for mount in container["volumeMounts"]:
            source = self._volume(volumes[mount["name"]], host, user["fsGroup"])
            for item in volumes[mount["name"]].get("downwardAPI", {}).get("items", ()):
                annotation = item["fieldRef"]["fieldPath"].split("'")[1]
                (source / item["path"]).write_text(manifest["metadata"]["annotations"][annotation])
                (source / item["path"]).chmod(0o644)
            mode = "ro" if mount.get("readOnly") else "rw"
            options.append(f"--volume={source}:{mount['mountPath']}:{mode}")
        started = self._containers.start(built_image(), *container["args"], options=options)
        return RunningPod(manifest, host, started)

    def _variables(self, container: dict, fields: dict[str, str]):
        found = {}
        for source in container.get("envFrom", ()):
            data = self.api.get(f"secrets/{source['secretRef']['name']}")["data"]
            found |= {name: base64.b64decode(value).decode() for name, value in data.items()}
        for variable in container.get("env", ()):
            match variable:
                case {"valueFrom": {"fieldRef": {"fieldPath": path}}}:
                    value = fields[path]
                case {"valueFrom": {"configMapKeyRef": {"name": name, "key": key}}}:
                    value = self.api.get(f"configmaps/{name}")["data"][key]
                case _:
                    value = re.sub(r"\$\((\w+)\)", lambda name: found[name[1]], variable["value"])
            found[variable["name"]] = value
        return found.items()

    def _volume(self, volume: dict, host: int, group: int) -> Path:
        """Return the directory of a volume. It belongs to root and the pod's `fsGroup`."""
        claim = volume.get("persistentVolumeClaim", {}).get("claimName")
        directory = self._directory / (claim or f"{volume['name']}.{host}")
        if not directory.exists():
            directory.mkdir()
            os.chown(directory, 0, group)
            directory.chmod(0o2775)
            if claim:
                (directory / "lost+found").mkdir(mode=0o770)
        if secret := volume.get("secret"):
            data = self.api.get(f"secrets/{secret['secretName']}")["data"]
            for item in secret["items"]:
                (directory / item["path"]).write_bytes(base64.b64decode(data[item["key"]]))
                (directory / item["path"]).chmod(secret["defaultMode"])
        return directory

    def _stop(self, pod: RunningPod) -> None:
        if hook := pod.spec.get("lifecycle"):
            done = podman("exec", pod.container, *hook["preStop"]["exec"]["command"], check=False)
            assert done.returncode in {0, 1}, done.stdout  # 1 is its timeout.
        grace_s = pod.manifest["spec"]["terminationGracePeriodSeconds"]
        podman("stop", f"--time={grace_s}", pod.container)
        assert exit_code(pod.container) == 0, logs(pod.container)
        self.network.detach(pod.host)

    def _publish_names(self) -> None:
        records = defaultdict(list)
        for service in self.api.get("services")["items"]:
            name, spec = service["metadata"]["name"], service["spec"]
            for pod in self.pods.values():
                is_published = pod.is_ready or spec.get("publishNotReadyAddresses")
                if spec["clusterIP"] == "None" and is_published and pod.is_selected_by(service):
                    address = self.network.address(pod.host)
                    records[f"{name}.{self._domain}"].append(address)
                    if pod.manifest["spec"].get("subdomain") == name:
                        records[f"{pod.name}.{name}.{self._domain}"].append(address)
        self.network.publish(records)

    def _probe(self, pod: RunningPod) -> None:
        probe, address = pod.spec["readinessProbe"]["httpGet"], self.network.address(pod.host)
        url = f"{probe['scheme'].lower()}://{address}:{pod.port(probe['port'])}{probe['path']}"
        is_ready = self.network.responds(url)
        assert is_ready or exit_code(pod.container) is None, f"{pod.name}: {logs(pod.container)}"
        if is_ready != pod.is_ready:
            pod.is_ready = is_ready
            condition = {"type": "Ready", "status": str(is_ready), "lastTransitionTime": LONG_AGO}
            patch = {
                "metadata": {"uid": pod.manifest["metadata"]["uid"]},
                "status": {"phase": "Running", "conditions": [condition]},
            }
            self.api.request("PATCH", self.api.path(f"pods/{pod.name}/status"), patch)
