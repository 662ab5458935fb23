# Every target does its own set-up: it needs only Python 3.14 with its venv module.
#
#   make demo           match real flights against alerts; DEMO_FLAGS=--no-spark skips Spark and its download
#   make test           before a commit: the quick tests of every part; PYTEST_FLAGS='-k name' selects some
#   .ci/run             before a merge: also the long tests, style, types and a sample of the external tests
#   make test-release   before a release: all the rest; ONLY='network power' selects parts
#   make lint           check the style of code and prose, and the import rules
#   make format         fix the style
#   make site           build the manual, with search, in build/site
#
# PYTHON=python3.15 names the interpreter for .venv.
#
# Tests
# `test-long` runs the tests marked long, and `test-all` those and the quick ones. SCALE=1 gives generated
#  tests all their cases. `test-unit test-cluster test-spark test-papers` are `test-all` in four parts.
# `slow` runs the tests that take over half a minute or gigabytes.
# `kernels` tests the kernels as plain Python (`kernels-interpreted`) and with bounds checks (`kernels-checked`).
# `matchers` tests the papers' matchers and experiments, and `matcher-kernels` their kernels in those two ways.
# `compare-released` finds matches that the last release had and today's code lacks.
# `test-latest` tests with the newest dependencies. `constraints` pins them; UPGRADE= keeps the existing pins.
# `wheel-check` builds the wheel, and tries it outside the checkout.
#
# External tests, which run their servers on loopback or in namespaces
# `test-network` runs the clients across links with outages and delay. It needs root.
# `test-power` starts on a sample of the disks that a power loss could leave, and `power-loss` on all of them.
#  Run that after changing what is written or synced.
# `test-typescript`, `test-console` and `test-kafka` use Node.js, Chromium and a real broker.
# `test-deploy` runs the manual's recipes under real systemd and Docker. It needs root.
# `test-long-streams` runs hundreds of micro-batches, and `test-spark-hosts` separate executors, S3 and Kafka.
# `test-others` runs the rest of tests/external, and `test-external` all of these families.
# `test-macos` and `test-windows` run in an imitation of macOS, and under Wine.
# For all of them, `test-release` needs root on x86-64 Linux, micromamba, Java 25, Maven, and Debian's
#  nats-server, postgresql, postgresql-postgis, prometheus, systemd, wine and wine64.
#
# Faults
# `simulate` runs the coordinator under seeded faults (SEEDS=1000). Run it after changing the coordinator.
# `faults` kills and freezes the processes of a cluster under load (MINUTES=2). Run it after changing the
#  client, the coordinator, the workers, the tuner or the storage.
# `queue-faults`, `http-faults` and `kafka-faults` do that around queues, the gateway and the bridge.
# `damage` flips bits in stored files. Run it after changing a stored format.
# `fuzz` feeds random input to the parsers, the event scanner and the regular expressions.
# `soak` runs 30 minutes of faults beside a heavy tenant. `site-soak` runs 90 days of a site on an injected
#  clock; run it after changing keyed queues or digests.
#
# Other targets
# `types` runs mypy, and `typescript` checks the TypeScript client. After changing an HTTP route, run
#  `typescript-types`.
# `docs` regenerates the references and tables of the manual, and `docs-check` fails if one is stale.
# `figures` and `peers` record the manual's tables, and `bench-kafka` measures the bridge.
# `job-board` starts the Django example.
# `clean` removes the virtual environments and all that was built.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
.NOTPARALLEL:
.PHONY: peers demo test test-long test-all test-release test-external test-latest constraints matchers slow faults queue-faults soak lint format types docs docs-check kernels kernels-interpreted kernels-checked matcher-kernels wheel-check clean help

VENV := .venv
BIN := $(VENV)/bin
# Most installed modules are never imported; Python compiles the others at their first use.
PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-compile
CONSTRAINTS := constraints.txt
LATEST_VENV := .venv-latest
UPGRADE ?= --upgrade
DEMO_FLAGS ?=
PYTEST_FLAGS ?=
PYTEST = $(BIN)/python -m pytest --costs=build/$@-costs.csv
MARKDOWN = README.md CONTRIBUTING.md CHANGELOG.md docs benchmarks/README.md examples/job_board/README.md tests/vectors/FORMAT.md
KERNEL_TESTS = tests/workers/kernels tests/workers/matching/test_tables.py tests/tuner/test_builder.py tests/workers/delta/test_keyed.py tests/papers/algorithms/test_riabov_trees.py
MATCHER_TESTS = tests/papers/algorithms
EXPERIMENT_TESTS = tests/papers/experiments
TYPESCRIPT := clients/typescript
NODE_MODULES := $(TYPESCRIPT)/node_modules/.package-lock.json
NPM := npm --prefix $(TYPESCRIPT)
# Empty unless .ci/find-node had to install Node.js.
export PATH := $(abspath $(VENV))/node/bin:$(PATH)

# Who wants no bytecode beside the source gets it elsewhere: without any, each process of each cluster would
# compile all modules again.
ifdef PYTHONDONTWRITEBYTECODE
unexport PYTHONDONTWRITEBYTECODE
export PYTHONPYCACHEPREFIX ?= $(abspath $(VENV))/bytecode
endif

ifdef SCALE
export PUBSUB_CLUSTER_TESTS_SCALE := $(SCALE)
endif

help:
	@sed -n 's/^#   //p' Makefile
	@echo; echo 'The top of the Makefile describes the other targets.'

demo: $(VENV)/.installed-demo $(if $(filter --no-spark,$(DEMO_FLAGS)),,$(VENV)/.installed-spark)
	$(BIN)/pubsub-cluster demo flights $(DEMO_FLAGS)

.PHONY: job-board
job-board: $(VENV)/.installed-dev
	$(BIN)/python examples/job_board/manage.py demo

test: $(VENV)/.installed-dev
	$(PYTEST) -n 2 -m "not long and not slow and not external" $(PYTEST_FLAGS)

# Three on two processors: many long tests wait for processes.
test-long: $(VENV)/.installed-dev
	$(PYTEST) -n 3 -m "long and not slow and not external" $(PYTEST_FLAGS)

test-all: $(VENV)/.installed-dev
	$(PYTEST) -n 3 -m "not slow and not external" $(PYTEST_FLAGS)

# Each test of test-all is in exactly one of these parts.
.PHONY: test-unit test-cluster test-spark test-papers
PAPER_TESTS = $(MATCHER_TESTS) $(EXPERIMENT_TESTS)
MARKS_unit = not cluster and not spark
MARKS_cluster = cluster and not spark
MARKS_spark = spark
test-unit test-cluster test-spark: test-%: $(VENV)/.installed-dev
	$(PYTEST) -n 3 -m "$(MARKS_$*) and not slow and not external" $(addprefix --ignore=,$(PAPER_TESTS)) $(PYTEST_FLAGS)

test-papers: $(VENV)/.installed-dev
	$(PYTEST) -n 3 -m "not slow and not external" $(PAPER_TESTS) $(PYTEST_FLAGS)

test-release: $(VENV)/.installed-integration
	@$(BIN)/python .ci/release.py $(ONLY)

test-external: $(VENV)/.installed-integration tools-typescript
	$(BIN)/python -m pytest -m external --timeout 900 tests/external $(PYTEST_FLAGS)

# The external tests by family. QUICK=1 selects the sample that .ci/run runs.
.PHONY: test-network test-power test-typescript test-console test-kafka test-deploy test-long-streams test-spark-hosts test-others
FAMILIES = network power typescript console kafka deploy long-streams spark-hosts
TESTS_network = tests/external/network
TESTS_power = tests/external/power
TESTS_typescript = tests/external/test_typescript.py
TESTS_console = tests/external/console
TESTS_kafka = tests/external/test_kafka_bridge.py
TESTS_deploy = tests/external/deploy
TESTS_long-streams = tests/external/test_spark_long_streams.py
TESTS_spark-hosts = $(filter-out $(TESTS_long-streams),$(wildcard tests/external/test_spark_*.py))
TESTS_others = $(filter-out $(foreach one,$(FAMILIES),$(TESTS_$(one))),$(wildcard tests/external/test_*.py))
$(addprefix test-,$(FAMILIES) others): test-%: tools-%
	$(PYTEST) -m "external$(if $(QUICK), and quick)" --timeout 900 $(TESTS_$*) $(PYTEST_FLAGS)

# On Linux in an imitation, and on a Mac directly.
.PHONY: test-macos
MACOS_TESTS ?= tests/system/test_macos.py
test-macos: $(VENV)/.installed-dev
	tests/external/macos/run $(BIN)/python -m pytest $(if $(QUICK),-m quick) $(MACOS_TESTS) $(PYTEST_FLAGS)

.PHONY: test-windows
test-windows: $(VENV)/.installed-dev
	$(BIN)/python -m tests.external.windows.run $(PYTEST_FLAGS)

# Each installs what a family needs, or fails with the reason as its last line. None runs the product,
# because .ci/run takes a failure to mean that this host cannot run the family.
TOOLS = $(addprefix tools-,$(FAMILIES) others macos)
.PHONY: $(TOOLS)
$(TOOLS): $(VENV)/.installed-dev
tools-spark-hosts tools-others: $(VENV)/.installed-integration

tools-network: $(if $(QUICK),,$(NODE_MODULES))
	@.ci/find-programs ip:iproute2 nft:nftables vde_switch:vde-switch wirefilter:vde-wirefilter
	@$(BIN)/python -c 'import sys, tests.external.network.hosts as h; sys.exit(h.what_is_missing())'

tools-power:
	@test "$$(uname)" = Linux || { echo "This needs Linux."; exit 1; }
	@.ci/find-programs gcc:build-essential

tools-typescript: $(NODE_MODULES) $(if $(QUICK),,tools-console)

tools-console:
	@.ci/find-programs "$${CHROMIUM:-chromium}:chromium"
	@$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) playwright
	@$(BIN)/python -m tests.external.browser || { echo "Chromium does not start."; exit 1; }

tools-kafka:
	@.ci/find-programs java:default-jre-headless mvn:maven
	@$(BIN)/python -m tests.external.kafka_broker true || { echo "Kafka could not be fetched or started."; exit 1; }

tools-deploy:
	@.ci/find-programs debootstrap:debootstrap
	@command -v micromamba >/dev/null || { echo "This needs micromamba."; exit 1; }
	@$(BIN)/python -c 'import sys, tests.external.deploy.machine as m; sys.exit(m.what_is_missing())'

tools-macos:
	@.ci/find-programs cc:build-essential
	@tests/external/macos/run $(BIN)/python -c pass

.PHONY: compare-released
RELEASE ?= bbba2459
compare-released: $(VENV)/.installed-dev
	$(BIN)/python tests/compatibility/compare_answers.py $(RELEASE)

.PHONY: kafka-faults bench-kafka
BRIDGE_KILLS ?= 50
kafka-faults: $(VENV)/.installed-dev
	BRIDGE_KILLS=$(BRIDGE_KILLS) $(BIN)/python -m pytest -m external -s -k kills tests/external/test_kafka_bridge.py

bench-kafka: $(VENV)/.installed-dev
	$(BIN)/python -m tests.external.kafka_broker $(BIN)/python -m benchmarks.serving.kafka_bridge

.PHONY: power-loss
power-loss: $(VENV)/.installed-dev
	POWER_IMAGES=all $(addprefix POWER_SEED=,$(SEED)) $(BIN)/python -m pytest -m external -s --timeout 0 tests/external/power $(PYTEST_FLAGS)

.PHONY: typescript typescript-types node
OPENAPI_TYPES = $(BIN)/python -m pubsub_cluster.gateway.app >$(VENV)/openapi.json && $(NPM) run generate -- $(abspath $(VENV))/openapi.json

typescript: $(VENV)/.installed-dev $(NODE_MODULES)
	$(OPENAPI_TYPES) --check || { echo "Run make typescript-types."; exit 1; }
	$(NPM) run check

typescript-types: $(VENV)/.installed-dev $(NODE_MODULES)
	$(OPENAPI_TYPES)

node: | $(BIN)/python
	@.ci/find-node $(VENV)/node

$(NODE_MODULES): $(TYPESCRIPT)/package-lock.json | node
	npm --prefix $(TYPESCRIPT) ci --ignore-scripts --no-audit --no-fund --loglevel=error

# A new environment each time: pip would keep any installed version that is still in range.
LATEST_TESTS ?= test-all
test-latest:
	rm -rf $(LATEST_VENV)
	$(MAKE) $(LATEST_TESTS) VENV=$(LATEST_VENV) CONSTRAINTS=

# One file for all supported Pythons. With UPGRADE= the pins that still fit are kept.
constraints: | $(BIN)/python
	$(PIP) uv
	$(BIN)/uv pip compile pyproject.toml --quiet --all-extras --universal --python-version 3.14 $(UPGRADE) \
		--no-annotate --custom-compile-command 'make constraints' --output-file constraints.txt

matchers slow: export PUBSUB_CLUSTER_TESTS_SCALE ?= 1

matchers: $(VENV)/.installed-dev
	$(BIN)/python -m pytest -n 2 $(MATCHER_TESTS) $(EXPERIMENT_TESTS) $(PYTEST_FLAGS)

slow: $(VENV)/.installed-dev
	$(PYTEST) -m slow $(PYTEST_FLAGS)

faults: $(VENV)/.installed-dev
	$(BIN)/python tests/faults/run.py --minutes $(MINUTES) $(addprefix --kills=,$(KILLS)) $(addprefix --faults=,$(FAULTS)) \
		$(addprefix --shards=,$(SHARDS)) $(addprefix --replicas=,$(REPLICAS))

MINUTES ?= 2

.PHONY: damage
damage: $(VENV)/.installed-dev
	$(BIN)/python -m tests.faults.damage --files $(or $(FILES),10000)

.PHONY: fuzz simulate
SEEDS ?= 10000
simulate: $(VENV)/.installed-dev
	OPENBLAS_NUM_THREADS=1 $(BIN)/python -m tests.simulation.run --seeds $(SEEDS) --processes 2 $(addprefix --seed=,$(SEED))

fuzz: simulate
	OPENBLAS_NUM_THREADS=1 $(BIN)/python -m tests.support.input_fuzz $(addprefix --inputs=,$(INPUTS)) $(addprefix --seed=,$(SEED))
	NUMBA_BOUNDSCHECK=1 $(BIN)/python -m tests.support.scan_fuzz --minutes $(MINUTES) $(addprefix --seed=,$(SEED))
	NUMBA_BOUNDSCHECK=1 $(BIN)/python -m tests.support.regex_fuzz --minutes $(MINUTES) $(addprefix --seed=,$(SEED))
	HYPOTHESIS_PROFILE=random PUBSUB_CLUSTER_TESTS_SCALE=$(or $(SCALE),1) $(BIN)/python -m pytest -n 3 -m "hypothesis and not slow and not external" $(addprefix --hypothesis-seed=,$(SEED))

.PHONY: http-faults
http-faults: $(VENV)/.installed-dev
	$(BIN)/python -m tests.faults.http_kills $(addprefix --kills=,$(HTTP_KILLS))

queue-faults: $(VENV)/.installed-dev
	$(BIN)/python tests/faults/queue_faults.py $(addprefix --faults=,$(KILLS))

.PHONY: site-soak
site-soak: $(VENV)/.installed-dev
	$(BIN)/python tests/faults/site_soak.py $(SITE_FLAGS)

# As in the deployment's image, the kernels are compiled first: otherwise the large batches wait for them.
soak: $(VENV)/.installed-dev
	$(BIN)/pubsub-cluster precompile
	$(BIN)/python tests/faults/soak.py $(SOAK_FLAGS)

# The runs that the manual's tables show.
PEERS_FLAGS ?= --keep SERVICE EVENTBRIDGE MARKETPLACE NEWS WEBHOOKS AGENTS W0:1000000 NESTED:1000000 \
	SEARCHES:1000000 SITE TICKS:1000000

peers: $(VENV)/.installed-peers
	$(BIN)/pubsub-cluster precompile
	status=0; $(BIN)/python -m benchmarks.peers $(PEERS_FLAGS) || status=$$?; \
	$(BIN)/python -m benchmarks.reports.figures; $(BIN)/python -m benchmarks.reports.peers_chart; exit $$status

# The parts that have a table in the manual; tests/docs/test_generated.py checks that.
PARTS ?= service spark-costs first-run best-algorithms
FIGURES_FLAGS ?= --keep
FIGURES_service = benchmarks.service --seconds 20 --sizes 1000000 --rounds 1
FIGURES_spark-costs = benchmarks.spark.costs --parts orders backtests joins
FIGURES_first-run = benchmarks.breadth --only 'start/on 10,000' 'cold/on 10,000'
FIGURES_best-algorithms = benchmarks.papers.best_algorithms

# A part that fails does not stop the others.
.PHONY: figures
figures: $(VENV)/.installed-dev
	$(foreach part,$(PARTS),$(if $(FIGURES_$(part)),,$(error There is no part '$(part)'; see PARTS in the Makefile)))
	$(BIN)/pubsub-cluster precompile
	@failed=; $(foreach part,$(PARTS),echo "$$(date +%X) $(part)"; $(BIN)/python -m $(FIGURES_$(part)) $(FIGURES_FLAGS) || failed+=" $(part)";) \
	$(BIN)/python -m benchmarks.reports.figures; \
	test -z "$$failed" || { echo "Not recorded:$$failed"; exit 1; }

lint: $(VENV)/.installed-dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mdformat --check $(MARKDOWN)
	$(BIN)/lint-imports --no-cache

format: $(VENV)/.installed-dev
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .
	$(BIN)/mdformat $(MARKDOWN)

types: $(VENV)/.installed-dev
	$(BIN)/mypy

# Documents that are generated from the code; docs-check fails when one of them is stale.
docs: $(VENV)/.installed-dev
	$(BIN)/python -m docgen.commands
	$(BIN)/python -m docgen.configuration
	$(BIN)/python -m docgen.limits
	$(BIN)/python -m docgen.python_reference
	$(BIN)/python -m benchmarks.reports.figures

docs-check: $(VENV)/.installed-dev
	$(BIN)/python -m docgen.commands --check
	$(BIN)/python -m docgen.configuration --check
	$(BIN)/python -m docgen.limits --check
	$(BIN)/python -m docgen.python_reference --check
	$(BIN)/python -m benchmarks.reports.figures --check

# Always from scratch: Sphinx checks only the links of the pages that it rebuilds.
.PHONY: site
site: $(VENV)/.installed-docs
	rm -rf build/site build/doctrees
	$(BIN)/python -m sphinx --quiet --fail-on-warning --conf-dir docgen/site --doctree-dir build/doctrees . build/site

# The kernel tests as plain Python under coverage, then with bounds checks; test-all runs them compiled as usual.
kernels: kernels-interpreted kernels-checked

# Coverage is taken of the same examples every time: what chance finds is no measure.
kernels-interpreted: $(VENV)/.installed-dev
	HYPOTHESIS_PROFILE=same NUMBA_DISABLE_JIT=1 $(BIN)/coverage run --branch --source=workers/kernels --omit='*/kernels/_*.py' \
		-m pytest -q $(KERNEL_TESTS)
	$(BIN)/coverage report --show-missing --fail-under=$(KERNEL_COVERAGE)

kernels-checked: $(VENV)/.installed-dev
	NUMBA_BOUNDSCHECK=1 $(BIN)/python -m pytest -q $(KERNEL_TESTS)

matcher-kernels: $(VENV)/.installed-dev
	NUMBA_DISABLE_JIT=1 $(BIN)/python -m pytest -q $(MATCHER_TESTS)
	NUMBA_BOUNDSCHECK=1 $(BIN)/python -m pytest -q $(MATCHER_TESTS)

KERNEL_COVERAGE := 90

# The wheel, installed where nothing of this folder can be seen, starts a cluster and matches an event.
wheel-check:
	.ci/wheel-check $(PYTHON)

clean:
	rm -rf $(VENV) $(LATEST_VENV) build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .coverage demo-output $(TYPESCRIPT)/{node_modules,dist}

# -- set-up: a virtual environment, and an editable install that is repeated when the dependencies change --

$(BIN)/python:
	@.ci/make-venv $(VENV) $(PYTHON)

$(VENV)/.installed-demo: pyproject.toml $(CONSTRAINTS) | $(BIN)/python
	$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) --editable '.[demo]'
	@touch $@

$(VENV)/.installed-docs: pyproject.toml $(CONSTRAINTS) | $(BIN)/python
	$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) --editable '.[docs]'
	@touch $@

$(VENV)/.installed-peers: pyproject.toml $(CONSTRAINTS) | $(BIN)/python
	$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) --editable '.[peers,reproduce,docs]'
	@touch $@

$(VENV)/.installed-spark: pyproject.toml $(CONSTRAINTS) | $(BIN)/python
	@echo "Installing Spark and Java. DEMO_FLAGS=--no-spark runs the demo without them."
	$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) --editable '.[spark]'
	@touch $@

# Every extra but `integration`, so that no test is skipped: tests/repository/test_extras.py checks it.
$(VENV)/.installed-dev: pyproject.toml $(CONSTRAINTS) | $(BIN)/python
	$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) --editable '.[dev,demo,connect,reproduce,sql,peers]'
	@touch $(VENV)/.installed-docs $(VENV)/.installed-demo $(VENV)/.installed-peers $(VENV)/.installed-spark $@

$(VENV)/.installed-integration: $(VENV)/.installed-dev
	$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) --editable '.[integration]'
	@touch $@
