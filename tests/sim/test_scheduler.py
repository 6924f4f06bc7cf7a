"""What the scheduler promises, on machines that the CPU, a disk or the network limits, and that differ a hundredfold in speed."""

from __future__ import annotations

import functools
import os

import pytest

from tests.kit.load_model import MACHINES, Clients, simulate

SEED = int(os.environ.get("OBJSTORE_SEED", "0"))
CONNECTIONS = 128


def machines(*limits, speeds=(0.1, 1, 10)):
    return pytest.mark.parametrize(
        "machine",
        [
            pytest.param(MACHINES[limit]._replace(speed=speed), id=f"{limit}-{speed}")
            for limit in limits or MACHINES
            for speed in speeds
        ],
    )


def run(machine, *groups):
    return simulate(machine, *groups, seed=SEED)


@functools.cache
def alone(machine):
    return run(machine, Clients("job", CONNECTIONS))[0]


@machines()
def test_a_job_alone_gets_the_whole_machine(machine):
    assert alone(machine).work > 0.9 * 500 * 10


@machines()
@pytest.mark.parametrize(("tenant", "size"), [("probe", 1), ("job", 4)])
def test_a_probe_costs_a_job_little(machine, tenant, size):
    probe = Clients(tenant, per_s=min(1, machine.speed), size=size)
    job, _ = run(machine, Clients("job", CONNECTIONS), probe)
    assert job.work > 0.9 * alone(machine).work


@machines()
def test_a_light_tenant_is_served_quickly_and_costs_little(machine):
    job, light = run(
        machine, Clients("job", CONNECTIONS), Clients("site", per_s=25 * machine.speed)
    )
    assert job.work + light.work > 0.8 * alone(machine).work
    assert not light.failures
    # Without a scheduler, it would wait as long as the job. Nothing can shorten the network's delay.
    network_s = 1.5 * machine.network_s / machine.speed
    # A disk with 50 writes a second gives so few samples that the limit sometimes rises to what the job sends.
    is_noisy = machine.write_s and machine.speed < 1
    for quantile in (0.5,) if is_noisy else (0.5, 0.99):
        assert light.latency(quantile) - network_s < alone(machine).latency(quantile) / 2


@machines("cpu", "disk", "shared-disk")
@pytest.mark.parametrize("size", [1, 8])
def test_tenants_that_each_saturate_the_machine_get_similar_shares(machine, size):
    """The limit cannot fall below one step in each process, so that much concurrency is needed for an equal share."""
    few = Clients("few", max(8, size * machine.processes))
    _, many = run(machine, few, Clients("many", CONNECTIONS // size, size=size))
    assert 1 / 2 < few.work / many.work < 2
    assert few.work + many.work > 0.65 * alone(machine).work


@machines("network")
def test_a_tenant_that_cannot_go_faster_does_not_slow_the_other(machine):
    few, many = run(machine, Clients("few", 8), Clients("many", CONNECTIONS))
    assert few.work + many.work > 0.85 * alone(machine).work


@machines("cpu", "disk", speeds=(1, 10))
def test_clients_that_time_out_and_retry_still_finish_requests(machine):
    crowd = Clients("job", 300 * machine.speed, size=8, steps=2, timeout_s=4)
    assert run(machine, crowd)[0].work > 0.5 * alone(machine).work
