"""Entry point of `python -m tests.kit.log_simulation`, which replays the schedule of one seed or runs many."""

from tests.kit.log_simulation.command import main

main()
