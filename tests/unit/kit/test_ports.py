"""Port reservations of test clusters."""

import socket

import pytest

from tests.kit.machines.ports import reserved_ports


def test_a_reserved_port_is_open_to_servers_but_not_to_other_reservations():
    with reserved_ports(3) as first:
        socket.create_server(("127.0.0.1", first + 2)).close()
        with pytest.raises(TimeoutError), reserved_ports(1, first=first + 2, timeout_s=0):
            pass


def test_the_port_of_another_program_is_not_reserved():
    with socket.create_server(("127.0.0.1", 0)) as other:
        port = other.getsockname()[1]
        with pytest.raises(TimeoutError), reserved_ports(1, first=port, timeout_s=0):
            pass
