# Every target does its own set-up: it needs only Python 3.14 with its venv module.
#
#   make demo               match real flights against alerts; DEMO_FLAGS=--no-spark skips Spark
#   make job-board          start the Django example
#   make test               before a commit: the quick tests of every part; PYTEST_FLAGS='-k name' selects some
#   .ci/run                 before a merge: also most long tests, style, types and a sample of the external tests
#   make test-release       before a release: all the rest that has not yet passed; ONLY='soak fuzz' selects
#   make CHECK              run one of the checks that `.ci/run --help` lists, as in `make simulate SEEDS=100`
#   make lint               check the style of code and prose, and the import rules
#   make format             fix the style
#   make docs               regenerate the references and tables of the manual
#   make typescript-types   regenerate the TypeScript client's types, after changing an HTTP route
#   make site               build the manual, with search, in build/site
#   make figures            record the manual's tables of our own figures
#   make peers              record its tables of other systems beside ours
#   make constraints        pin the newest dependencies; UPGRADE= keeps the pins that still fit
#   make clean              remove the virtual environments and all that was built
#
# PYTHON=python3.15 names the interpreter for .venv.

SHELL := /bin/bash
.SHELLFLAGS := -euo pipefail -c
.DELETE_ON_ERROR:
.NOTPARALLEL:
.PHONY: help demo job-board test test-release lint format docs typescript-types site figures peers constraints clean

VENV := .venv
BIN := $(VENV)/bin
# Most installed modules are never imported; Python compiles the others at their first use.
PIP := $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-compile
CONSTRAINTS := constraints.txt
UPGRADE ?= --upgrade
MARKDOWN = README.md CONTRIBUTING.md CHANGELOG.md docs benchmarks/README.md examples/job_board/README.md tests/vectors/FORMAT.md
TYPESCRIPT := clients/typescript
NODE_MODULES := $(TYPESCRIPT)/node_modules/.package-lock.json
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

.DEFAULT:
	@.ci/run $@

demo: $(VENV)/.installed-demo $(if $(filter --no-spark,$(DEMO_FLAGS)),,$(VENV)/.installed-spark)
	$(BIN)/pubsub-cluster demo flights $(DEMO_FLAGS)

job-board: $(VENV)/.installed-dev
	$(BIN)/python examples/job_board/manage.py demo

test: $(VENV)/.installed-dev
	$(BIN)/python -m pytest --costs=build/test-costs.csv -n 2 -m "not long and not slow and not external" $(PYTEST_FLAGS)

test-release:
	@.ci/run --tier release $(ONLY)

lint: $(VENV)/.installed-dev
	$(BIN)/ruff check .
	$(BIN)/ruff format --check .
	$(BIN)/mdformat --check $(MARKDOWN)
	$(BIN)/lint-imports --no-cache

format: $(VENV)/.installed-dev
	$(BIN)/ruff check --fix .
	$(BIN)/ruff format .
	$(BIN)/mdformat $(MARKDOWN)

# With DOCS_FLAGS=--check, this target and the next only fail if a file is stale.
docs: $(VENV)/.installed-dev
	$(BIN)/python -m docgen.commands $(DOCS_FLAGS)
	$(BIN)/python -m docgen.configuration $(DOCS_FLAGS)
	$(BIN)/python -m docgen.limits $(DOCS_FLAGS)
	$(BIN)/python -m docgen.python_reference $(DOCS_FLAGS)
	$(BIN)/python -m benchmarks.reports.figures $(DOCS_FLAGS)

typescript-types: $(VENV)/.installed-dev $(NODE_MODULES)
	$(BIN)/python -m pubsub_cluster.gateway.app >$(VENV)/openapi.json
	npm --prefix $(TYPESCRIPT) run generate -- $(abspath $(VENV))/openapi.json $(DOCS_FLAGS)

# Always from scratch: Sphinx checks only the links of the pages that it rebuilds.
site: $(VENV)/.installed-docs
	rm -rf build/site build/doctrees
	$(BIN)/python -m sphinx --quiet --fail-on-warning --conf-dir docgen/site --doctree-dir build/doctrees . build/site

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
figures: $(VENV)/.installed-dev
	$(foreach part,$(PARTS),$(if $(FIGURES_$(part)),,$(error There is no part '$(part)'; see PARTS in the Makefile)))
	$(BIN)/pubsub-cluster precompile
	@failed=; $(foreach part,$(PARTS),echo "$$(date +%X) $(part)"; $(BIN)/python -m $(FIGURES_$(part)) $(FIGURES_FLAGS) || failed+=" $(part)";) \
	$(BIN)/python -m benchmarks.reports.figures; \
	test -z "$$failed" || { echo "Not recorded:$$failed"; exit 1; }

# One file for all supported Pythons. With UPGRADE= the pins that still fit are kept.
constraints: | $(BIN)/python
	$(PIP) uv
	$(BIN)/uv pip compile pyproject.toml --quiet --all-extras --universal --python-version 3.14 $(UPGRADE) \
		--no-annotate --custom-compile-command 'make constraints' --output-file constraints.txt

clean:
	rm -rf $(VENV) .venv-latest build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis .coverage demo-output $(TYPESCRIPT)/{node_modules,dist}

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

.PHONY: node node-modules chromium
node: | $(BIN)/python
	@.ci/find-node $(VENV)/node

node-modules: $(NODE_MODULES)

$(NODE_MODULES): $(TYPESCRIPT)/package-lock.json | node
	npm --prefix $(TYPESCRIPT) ci --ignore-scripts --no-audit --no-fund --loglevel=error

chromium: $(VENV)/.installed-dev
	@.ci/find-programs "$${CHROMIUM:-chromium}:chromium"
	@$(PIP) $(addprefix --constraint=,$(CONSTRAINTS)) playwright
	@$(BIN)/python -m tests.external.browser || { echo "Chromium does not start."; exit 1; }
