"""Ports of the test kit's servers."""

from __future__ import annotations

import socket
import subprocess
import sys

import boto3

from objstore.testing import ports
from objstore.testing.ports import free_port, give_back
from objstore.testing.server import S3Server
from tests.needs import require


def test_clients_of_an_earlier_server_find_the_next_one():
    """Storage of Django, paths of cloudpathlib and globals of the code under test keep the client that they made first."""
    with S3Server(syncs=False) as first, first.environment():
        remembered = boto3.client("s3")
        remembered.create_bucket(Bucket="photos")
    with S3Server(syncs=False) as second:
        remembered.create_bucket(Bucket="photos")
        remembered.close()
        assert [seen.status for seen in second.requests] == [200]


def test_a_port_that_somebody_has_taken_is_not_given_again():
    """Another program may be quicker than the next server."""
    with socket.create_server(("127.0.0.1", 0)) as other:
        give_back(other.getsockname()[1])
        assert free_port() != other.getsockname()[1]


def test_another_process_does_not_choose_a_port_whose_server_has_not_started(monkeypatch):
    monkeypatch.setattr(ports, "_given_back", [])
    port = free_port()
    choose = f"from objstore.testing import ports; ports._PORTS = [{port}]; ports.free_port()"
    other = subprocess.run(
        [sys.executable, "-c", choose], capture_output=True, text=True, check=False
    )
    assert "no free port" in other.stderr
    with S3Server(port=port, syncs=False) as server:
        assert server.get("/_/health/ready")[0] == 200


def test_reservations_are_bounded_and_end_without_a_warning():
    require("file-limit")
    script = """
import resource
from objstore.testing import ports
from objstore.testing.ports import free_port
resource.setrlimit(resource.RLIMIT_NOFILE, (64, 64))
print(len([free_port() for _ in range(200)]))
"""
    done = subprocess.run(
        [sys.executable, "-X", "dev", "-c", script], capture_output=True, text=True, check=False
    )
    assert (done.stdout, done.stderr) == ("200\n", "")
