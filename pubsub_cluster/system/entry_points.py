"""Every module that is started or loaded by name instead of being imported.

These dependencies may point up the layers, and an import checker cannot see them, so they are listed here.
"""

import importlib
from types import ModuleType

SUPERVISOR_MODULE = "pubsub_cluster.coordinator.supervisor"
COORDINATOR_MODULE = "pubsub_cluster.coordinator.main"
GATEWAY_MODULE = "pubsub_cluster.gateway.process"
WEBHOOKS_MODULE = "pubsub_cluster.gateway.webhooks.process"
WORKER_MODULE = "pubsub_cluster.workers.process"
TUNER_MODULE = "pubsub_cluster.tuner.process"
RETAINER_MODULE = "pubsub_cluster.workers.retained.process"
EXPRESSION_COMPILER_MODULE = "pubsub_cluster.coordinator.subscriptions.compiler_process"
MAINTENANCE_MODULE = "pubsub_cluster.coordinator.maintenance.process"
VERIFIER_MODULE = "pubsub_cluster._verification"
COMPILER_MODULE = "pubsub_cluster.workers.precompile_process"
MEASURE_MODULE = "pubsub_cluster.workers.calibration.process"
ENGINE_PLUGIN_MODULE = "pubsub_cluster.papers.engine_plugin"


def engine_plugin() -> ModuleType:
    """Load the alternative engines of ``start --engine``; slow, because it imports Numba.

    The module provides `MATCHERS` (by name), `make_matcher(name)` and the workers' `MatcherEngine`.
    """
    return importlib.import_module(ENGINE_PLUGIN_MODULE)
