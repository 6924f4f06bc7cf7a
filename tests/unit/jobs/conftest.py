"""Jobs are tested against the same in-process store as the services."""

from tests.unit.service.conftest import people, power_cut, run, run_anew, versioning

__all__ = ["people", "power_cut", "run", "run_anew", "versioning"]
