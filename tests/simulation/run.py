"""Runs seeded simulations: ``python -m tests.simulation.run --seeds 10000 --processes 2``."""

import argparse
import contextlib
import gc
import multiprocessing
import random
import signal
import time
import traceback
from collections import Counter, defaultdict
from functools import partial

import pytest

from tests.simulation.plants import PLANTS
from tests.simulation.violation import Violation
from tests.simulation.world import run_seed

SEEDS_SHOWN = 10
COLLECTED_EVERY = 25  # seeds, because a full collection is slow
SEED_CPU_S_MAX = 300.0  # one seed may have to compile the kernels


class EndlessRun(BaseException):
    """Not an `Exception`, which the coordinator would catch."""


def _give_up(*_):
    raise EndlessRun


def command_for(seed, plant=None):
    planted = f" --plant {plant}" if plant else ""
    return f"python -m tests.simulation.run --seed {seed} --seeds 1 --trace{planted}"


def _outcome(seed, trace):
    """Return the seed, its counts, and the name and description of its failure."""
    handler = signal.signal(signal.SIGVTALRM, _give_up)
    signal.setitimer(signal.ITIMER_VIRTUAL, SEED_CPU_S_MAX)
    try:
        return seed, run_seed(seed, trace), None
    except Violation as violation:
        return seed, {}, (violation.args[0], "\n  ".join(map(str, violation.args)))
    except (Exception, EndlessRun) as error:
        return seed, {}, (type(error).__name__, traceback.format_exc(limit=-6))
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        signal.signal(signal.SIGVTALRM, handler)
        if seed % COLLECTED_EVERY == 0:
            gc.collect()


def main(argv=None):
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--seeds", type=int, default=100, help="how many to run")
    parser.add_argument(
        "--seed", type=int, default=random.randrange(1 << 32), help="the first; random by default"
    )
    parser.add_argument("--processes", type=int, default=1)
    parser.add_argument("--trace", action="store_true", help="print every request, task, commit and reply")
    parser.add_argument("--plant", choices=PLANTS, help="plant this fault, and stop at the first failure")
    parser.add_argument("--stop", action="store_true", help="stop at the first failure")
    options = parser.parse_args(argv)
    seeds, started_s = range(options.seed, options.seed + options.seeds), time.monotonic()
    seen, failed, run_count = Counter(), defaultdict(list), 0
    with contextlib.ExitStack() as stack:
        if options.plant:
            PLANTS[options.plant].apply(stack.enter_context(pytest.MonkeyPatch.context()))
        each = (
            map
            if options.processes == 1
            else stack.enter_context(multiprocessing.get_context("fork").Pool(options.processes)).imap
        )
        for seed, counts, failure in each(partial(_outcome, trace=print if options.trace else None), seeds):
            seen.update(counts)
            run_count += 1
            if failure is not None:
                name, description = failure
                if name not in failed:
                    print(
                        f"violated: {description}\nrepeat with: {command_for(seed, options.plant)}\n",
                        flush=True,
                    )
                failed[name].append(seed)
                if options.plant or options.stop:
                    break
    print(
        f"{run_count:,} seeds from {options.seed} in {time.monotonic() - started_s:.0f} s: "
        f"{seen['publish']:,} publish requests, {seen['notified'] + seen['cleared']:,} notifications, "
        f"{seen['restart by crash']:,} crashes, {sum(map(len, failed.values())):,} violations"
    )
    for name, own in failed.items():
        print(f"{len(own):6,} x {name}: seeds {', '.join(map(str, own[:SEEDS_SHOWN]))}")
    return 1 if failed else 0


if __name__ == "__main__":
    raise SystemExit(main())
