"""A pytest plugin that selects the tests of pyarrow that use its S3 server. The marker `s3` also covers tests of AWS itself."""


def pytest_collection_modifyitems(items) -> None:
    items[:] = filter(uses_server, items)


def uses_server(item) -> bool:
    parameters = item.callspec.params if hasattr(item, "callspec") else {}
    return "s3_server" in item.fixturenames or "s3fs" in parameters.get("filesystem_config", "")
