"""The environment in which code finds a server of the kit as it would find AWS."""

from __future__ import annotations

import os
import re
import sys
from contextlib import closing
from types import SimpleNamespace

import boto3
import pytest
from botocore.configprovider import BOTOCORE_DEFAUT_SESSION_VARIABLES, DEFAULT_S3_CONFIG_VARS

from objstore.testing.aws_environment import aws_environment, only_variables
from objstore.testing.server import S3Server


def test_the_shell_is_as_before_afterwards(monkeypatch):
    """Other tests of the same process have settings of their own, and a session that boto3 made for them."""
    monkeypatch.setenv("AWS_PROFILE", "work")
    monkeypatch.setenv("no_proxy", "intranet")
    monkeypatch.setattr(boto3, "DEFAULT_SESSION", "theirs")
    before = dict(os.environ)
    server = S3Server()
    try:
        with aws_environment(server) as variables:
            assert "AWS_PROFILE" not in os.environ
            assert os.environ["no_proxy"] == "intranet,127.0.0.1,localhost"
            assert variables.items() <= os.environ.items()
            client = boto3.client("s3")
            client.close()
            assert client.meta.endpoint_url == server.endpoint_url
    finally:
        server.close()
    assert dict(os.environ) == before
    assert boto3.DEFAULT_SESSION == "theirs"


def test_file_systems_do_not_remember_another_test(monkeypatch):
    """s3fs keeps each file system with what it has listed, and would show a bucket of the same name as it was."""
    forgotten = []

    class S3FileSystem:
        clear_instance_cache = staticmethod(
            lambda: forgotten.append(os.environ["AWS_ENDPOINT_URL"])
        )

    monkeypatch.setitem(sys.modules, "s3fs", SimpleNamespace(S3FileSystem=S3FileSystem))
    server = S3Server()
    try:
        with aws_environment(server) as variables:
            assert forgotten == [server.endpoint_url]
            assert variables["AWS_ALLOW_HTTP"] == "true"  # or object_store refuses the address
        assert forgotten == [server.endpoint_url] * 2
    finally:
        server.close()


def test_only_the_settings_of_s3_clients_are_hidden(monkeypatch):
    kept = {"AWS_ENDPOINT_URL_SQS", "AWS_STORAGE_BUCKET_NAME", "AWS_S3_BUCKET"}
    hidden = {"AWS_ENDPOINT_URL_S3", "AWS_S3_ENDPOINT_URL", "AWS_S3_SECRET_ACCESS_KEY"}
    for _, names, *_ in (BOTOCORE_DEFAUT_SESSION_VARIABLES | DEFAULT_S3_CONFIG_VARS).values():
        hidden |= set(re.findall(r"AWS_\w+", str(names)))
    for name in kept | hidden:
        monkeypatch.setenv(name, "local")
    with closing(S3Server()) as server, only_variables(server):
        assert {name for name in kept | hidden if os.environ.get(name) == "local"} == kept


def test_beside_moto_other_services_keep_the_hosts_that_it_intercepts(monkeypatch):
    """No request is sent."""
    monkeypatch.delenv("AWS_ENDPOINT_URL", raising=False)
    with closing(S3Server(beside_moto=True)) as server, server.environment() as variables:
        assert variables["AWS_ACCESS_KEY_ID"] == "FOOBARKEY"
        assert boto3.client("s3").meta.endpoint_url == server.endpoint_url
        assert boto3.client("sqs").meta.endpoint_url.endswith(".amazonaws.com")


def test_a_botocore_that_would_contact_aws_gets_a_warning(monkeypatch):
    monkeypatch.setattr("botocore.__version__", "1.29.90")
    with (
        closing(S3Server()) as server,
        pytest.warns(UserWarning, match="ignores AWS_ENDPOINT_URL"),
        aws_environment(server),
    ):
        pass
