# One door to everything. `make help` lists it. What a machine needs for it stands in README.md.

PYTHON ?= python3
# A Python that was asked for is kept; otherwise setup may take a better built one.
KEPT := $(if $(filter file,$(origin PYTHON)),,--this-python)
BIN := .venv/bin
DATA ?= ./data
ARGS ?=
SEED ?= 1
SCHEDULES ?= 100000
SECONDS ?= 60
# More processes than two cores: much of the time tests wait for drives, clients and clocks.
TEST_ARGS ?= -n 3 --dist worksteal

.DEFAULT_GOAL := help
# Steps build on those before them, and each uses all cores by itself.
.NOTPARALLEL:
# What a shell sets for another project's Python would reach this one's.
unexport PYTHONHOME PYTHONPATH PYTHONSAFEPATH PYTHONSTARTUP PYTHONOPTIMIZE PYTHONWARNINGS CDPATH
.PHONY: always help run cluster test setup check fmt lint format-check contracts types tidy gates needs unit build smoke bench bench-scale sim sim-campaign sim-exhaustive fuzz conformance conformance-keycloak docs pictures vendor clients client-programs clients-all etcd fresh-machines clean

help: ## List the targets
	@grep -hE '^[a-z-]+:.*## ' $(MAKEFILE_LIST) | sed -E 's/:.*## /\t/' | expand -t 17

# The folder may have spaces in its name, and a `~` that the shell has left.
run: export DATA := $(if $(filter ~/%,$(DATA)),$(patsubst ~/%,$(HOME)/%,$(DATA)),$(DATA))
run: setup ## Serve S3 on http://127.0.0.1:9000 with data under ./data (DATA=FOLDER, ARGS="--address ...")
	@exec $(BIN)/objstore-node serve "$$DATA" $(ARGS)

cluster: setup etcd ## Three nodes on this machine, with an etcd each, to try out; as root each in a network namespace
	@$(BIN)/python -m tests.kit.machines.trial_cluster

test: needs setup gates unit ## All gates and all tests

check: ## What CI runs: the wheel, a smoke run of it, `make run` on fresh machines, and `make test`
	.ci/run

# Called each time: a stamp in each environment tells whether there is anything to do.
BOOTSTRAP = @command -v "$(PYTHON)" > /dev/null || { echo "setup: there is no $(PYTHON) here; on Debian and Ubuntu: apt install python3-venv" >&2; exit 1; }; \
	"$(PYTHON)" -EsS tools/bootstrap.py $(KEPT)

setup: ## Make the environment in .venv/ from the lock file
	$(BOOTSTRAP) dev

.venv-%/.objstore-stamp: always
	$(BOOTSTRAP) $*

# Tests load this one beside their own packages, so it is made for the same Python.
.venv-clients-browser/.objstore-stamp: setup always
	@$(BIN)/python -EsS tools/bootstrap.py --this-python clients-browser

# Environments whose names began with `clients` before they became rare ones.
RARE := $(patsubst requirements/more-%.lock,.venv-%/.objstore-stamp,$(wildcard requirements/more-clients-*.lock))
$(RARE): .venv-%/.objstore-stamp: .venv-more-%/.objstore-stamp ; @:

always:

# The two slow ones use one core each.
gates: format-check lint contracts
	@$(BIN)/mypy & types=$$!; $(BIN)/python -m pytest -q tests/tidy; tidy=$$?; wait $$types && exit $$tidy

fmt: setup ## Format the code and fix what can be fixed
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix --quiet . || true

format-check: setup
	$(BIN)/ruff format --check --quiet .

lint: setup ## Lint
	$(BIN)/ruff check --quiet .

contracts: setup ## Check that imports point down only
	$(BIN)/lint-imports --no-cache > .contracts.log || { cat .contracts.log; exit 1; }

types: setup ## Check types
	$(BIN)/mypy

tidy: setup ## Check the house style
	$(BIN)/python -m pytest -q tests/tidy

# Before anything is fetched, so with the Python that there is. Of one that is too old the set-up speaks.
needs: ## Tell what `make test` takes, and what it will leave out on this machine
	@! "$(PYTHON)" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2> /dev/null || "$(PYTHON)" -E -s -m tests.needs

unit: needs setup clients etcd
	$(BIN)/python -m pytest $(TEST_ARGS) --ignore tests/tidy

clients: $(patsubst requirements/%.lock,.venv-%/.objstore-stamp,$(wildcard requirements/clients*.lock))

client-programs: ## Get clients that are not Python packages, as far as this machine can (as root, some are installed by apt-get)
	@$(PYTHON) -I tools/client_programs.py

clients-all: clients $(patsubst requirements/%.lock,.venv-%/.objstore-stamp,$(wildcard requirements/more-clients*.lock)) ## The same, large Python packages, and what takes many minutes to compile: new rclone and restic, litestream
	@$(PYTHON) -I tools/client_programs.py all

etcd: setup ## Fetch the etcd that some tests need, where this machine has none
	@$(BIN)/python tools/etcd.py

build: setup ## Build the wheel into dist/
	rm -rf dist
	$(BIN)/python -m build --wheel --no-isolation --outdir dist . > /dev/null

smoke: build ## Install the wheel for the oldest and the newest Python, and use it (PYTHONS="3.12 /opt/bin/python3.14")
	$(BIN)/python tools/smoke.py $(PYTHONS)

bench: setup ## Measure end to end; lines go to results/ (ARGS="--rounds 3")
	$(BIN)/python benchmarks/e2e_bench.py $(ARGS)
	$(BIN)/python benchmarks/replicas_bench.py

bench-scale: setup ## Measure what one request costs the others, at one and ten times the size (ARGS="--case complete")
	PYTHONPATH=. $(BIN)/python benchmarks/scale_bench.py $(ARGS)

sim: setup ## Replay one simulated schedule (SEED=n, ARGS=--trace to see it all)
	$(BIN)/python -m tests.kit.log_simulation --seed $(SEED) $(ARGS)

sim-campaign: setup ## Run SCHEDULES=n simulated schedules from SEED=n on, compiled for speed (needs a C compiler)
	rm -rf build/simulator
	$(BIN)/python tools/compiled_simulator.py build/simulator
	cd build/simulator && ../../$(BIN)/python -m tests.kit.log_simulation --seed $(SEED) --schedules $(SCHEDULES)

sim-exhaustive: setup ## Visit every schedule of the larger of the small scopes, and break rules in them
	OBJSTORE_SIM_SCOPES=large $(BIN)/python -m pytest -q -p no:cacheprovider --timeout 3600 tests/sim/test_exhaustive.py

fuzz: .venv-fuzz/.objstore-stamp ## Fuzz the parsers of untrusted bytes (SECONDS=60 for each, ARGS="xml target")
	PYTHONPATH=. .venv-fuzz/bin/python tests/fuzz/run.py --seconds $(SECONDS) $(ARGS)

conformance: setup .venv-s3tests/.objstore-stamp ## Run the public S3 suite (S3_TESTS=DIR)
	$(BIN)/python -m tests.conformance.run_s3_tests $(S3_TESTS) $(ARGS)

conformance-keycloak: setup .venv-s3tests/.objstore-stamp ## Run its tests that need a local Keycloak (S3_TESTS=DIR)
	$(BIN)/python -m tests.conformance.run_keycloak_tests $(S3_TESTS)

docs: setup ## Write the pages that are made from tables
	$(BIN)/python -m tools.pages.settings
	$(BIN)/python -m tools.pages.limits
	$(BIN)/python -m tools.pages.preloads

pictures: .venv-clients-browser/.objstore-stamp etcd ## Take the pictures of the web console in docs/images/ again
	PYTHONPATH=. $(BIN)/python tools/pictures.py

vendor: ## Write the libraries of the web console again, from npm (ARGS=--check only compares)
	@$(PYTHON) tools/vendor.py $(ARGS)

fresh-machines: ## Try `make run` on new machines with Debian 12 and 13, as root (ARGS="--release 13 --user root run test")
	@$(PYTHON) tools/fresh_machines.py $(ARGS)

clean: ## Remove what was built; environments and data stay
	rm -rf dist build .contracts.log .mypy_cache .ruff_cache .pytest_cache .import_linter_cache .coverage
