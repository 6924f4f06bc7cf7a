"""Runs seeds of the simulation of a store's life, with the command line of the control-plane simulation.

python -m tests.kit.control_simulation.life --seed 1000 --count 500
"""

from __future__ import annotations

import sys

from tests.kit.control_simulation import __main__ as simulation
from tests.kit.control_simulation.life.scenario import LifeScenario
from tests.kit.control_simulation.life.seams import install_models

if __name__ == "__main__":
    install_models()
    sys.exit(simulation.main(LifeScenario))
