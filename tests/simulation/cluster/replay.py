"""Run one seed of the cluster model again and print what happened, step by step."""

from __future__ import annotations

import argparse

from tests.simulation.cluster.faults import SETBACKS
from tests.simulation.cluster.schedules import MUTATIONS
from tests.simulation.cluster.world import World

LINES_MAX = 80


def replay(
    seed: int, *, schedule: str = "", mutate: bool = False, setbacks: bool = False, error: AssertionError | None = None
) -> str:
    """Return the end of the trace and the violation.

    `schedule`: a mutation whose configuration and script to use."""
    mutation = next((m for m in MUTATIONS if m.name == schedule), None)
    focus = SETBACKS if setbacks else mutation and mutation.focus
    world = World(seed, rules=mutation.rules() if mutation and mutate else None, focus=focus)
    world.lines = []
    try:
        world.run(mutation.script if mutation else None)
    except AssertionError as again:
        error = again
    lines = [str(world.config), *world.lines[-LINES_MAX:], repr(error)]
    command = f"python -m tests.simulation.cluster.replay {seed}" + (" --setbacks" if setbacks else "")
    if schedule:
        command += f" --schedule {schedule}" + (" --mutate" if mutate else "")
    return "\n".join([*lines, f"replay: {command}"])


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("seed", type=int)
    parser.add_argument("--schedule", default="", choices=["", *(m.name for m in MUTATIONS)])
    parser.add_argument("--mutate", action="store_true", help="also break the rule of that mutation")
    parser.add_argument("--setbacks", action="store_true", help="let members go backwards (rule R16)")
    options = parser.parse_args()
    print(replay(options.seed, schedule=options.schedule, mutate=options.mutate, setbacks=options.setbacks))
