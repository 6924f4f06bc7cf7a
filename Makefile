# Development tasks. `make help` lists them, and README.md lists the prerequisites.

PYTHON ?= python3
# An explicit PYTHON is always used. Otherwise setup may choose a better optimized build.
KEPT := $(if $(filter file,$(origin PYTHON)),,--this-python)
BIN := .venv/bin
# tests/tidy is one of the gates.
PYTEST_ARGS = $(TEST_ARGS) --ignore tests/tidy --file-times=results/times/$@.tsv
PYTEST = $(BIN)/python -m pytest $(PYTEST_ARGS)
MEASURED = -p no:slipcover -p tests.line_coverage --coverage-to=results/coverage/$@
IN_MEMORY = TMPDIR="$$($(PYTHON) -I tools/temporary_directory.py)"
TYPES_FOR = $(BIN)/mypy --platform $(1) --cache-dir .mypy_cache/$(1) --package objstore
TYPES = $(BIN)/mypy --platform linux && $(call TYPES_FOR,win32) && $(call TYPES_FOR,darwin)
DATA ?= ./data
ARGS ?=
SEED ?= 1
SCHEDULES ?= 100000
SECONDS ?= 60
WORKERS ?= auto
TEST_ARGS ?= -n $(WORKERS) --dist worksteal
COVERAGE ?=
ENGINE ?= docker
COVERAGE_PERCENT_MIN := 93

.DEFAULT_GOAL := help
# Each step depends on the previous ones and already uses all cores.
.NOTPARALLEL:
# Ignore Python settings that the shell has for other projects.
unexport PYTHONHOME PYTHONPATH PYTHONSAFEPATH PYTHONSTARTUP PYTHONOPTIMIZE PYTHONWARNINGS CDPATH
# Without cached bytecode, every pytest worker rewrites the assertions of all test modules on every run.
unexport PYTHONDONTWRITEBYTECODE
.PHONY: always help run cluster test test-fast test-bytecode test-images test-system test-extended setup setup-run check fmt lint format-check contracts types tidy gates needs needs-check build image deb chart smoke bench bench-large bench-overload sim sim-campaign sim-exhaustive fuzz conformance conformance-iceberg conformance-keycloak conformance-sdks docs docs-site pictures vendor clients client-programs clients-all etcd etcd-versions fresh-machines clean
.PHONY: test-changed test-all test-all-status arm64 test-arm64 wine test-wine test-macos test-kit first-steps check-extended ci-machine actionlint image-smoke release audit

help: ## List the targets
	@grep -hE '^[a-z0-9-]+:.*## ' $(MAKEFILE_LIST) | awk -F ':.*## ' '{ printf "%-22s%s\n", $$1, $$2 }'

# DATA may contain spaces, or a `~` that the shell did not expand.
run: export DATA := $(if $(filter ~/%,$(DATA)),$(patsubst ~/%,$(HOME)/%,$(DATA)),$(DATA))
run: setup-run ## Serve S3 on http://127.0.0.1:9000 with data under ./data (DATA=DIR, ARGS="--address ...")
	@exec $(BIN)/objstore-node serve "$$DATA" $(ARGS)

cluster: setup etcd ## Start a three-node trial cluster on this machine (as root, each node gets a network namespace)
	@$(BIN)/python -m tests.kit.machines.trial_cluster

test: announce-test format-check lint contracts ## Run the quick static checks, the pure tests, and every feature through a server
	@rm -rf results/coverage
	$(IN_MEMORY) $(PYTEST) $(if $(COVERAGE),$(MEASURED)) -m core
	@$(BIN)/python -m tests.needs --other-tiers

test-changed: setup ## Run the fast tests that your changes can affect (ARGS=--list; ARGS='-m "not extended"' adds system tests)
	$(IN_MEMORY) $(PYTEST) -p tools.changed_tests.plugin -m "not system" $(ARGS)

# REST=1 omits what `make test` has just run, and adds to its coverage.
test-fast: announce-test-fast setup ## Run all tests that need only .venv (COVERAGE=1 also enforces the coverage threshold)
	@rm -rf results/coverage/$(if $(REST),$@)
	$(IN_MEMORY) $(PYTEST) $(if $(COVERAGE),$(MEASURED)) -m "not system$(if $(REST), and not core)"
	$(if $(COVERAGE),@$(BIN)/python -m slipcover --merge results/coverage/*/*.json --out results/coverage.json --fail-under $(COVERAGE_PERCENT_MIN) \
		> results/coverage.txt; status=$$?; echo "Line coverage (at least $(COVERAGE_PERCENT_MIN)%):" $$(tail -1 results/coverage.txt); exit $$status)

# Otherwise every worker of the first run compiles all test modules, at the same time as the others.
test-bytecode: setup
	@mkdir -p results
	$(BIN)/python -m pytest $(if $(COVERAGE),$(MEASURED)) --collect-only -qq --ignore tests/tidy > results/collected.txt || { cat results/collected.txt; exit 1; }

# Otherwise the first deployment test builds them, while the others occupy their workers to wait for it.
test-images: setup
	$(BIN)/python -m tests.deploy.containers

test-system: announce-test-system setup clients etcd etcd-versions ## Run the long tests: clusters, faults, clients, deployments, the web console
	$(PYTEST) -m "system and not extended"
	@echo 'make test-system: passed. The extended tests were not run: use `make test-extended`.'

test-extended: setup clients etcd etcd-versions ## Run the slower variants of the cluster, drive and protocol tests, which CI runs on a schedule
	$(PYTEST) -m extended

test-all: setup clients etcd etcd-versions .venv-s3tests/.objstore-stamp ## Run or resume all tiers and public suites, for a release (SUITES=DIR, ARGS="--minutes 60")
	@$(BIN)/python -m tools.full_run $(if $(SUITES),--suites "$(SUITES)") $(ARGS)

test-all-status: setup ## Show how far `make test-all` is for the last commit
	@$(BIN)/python -m tools.full_run --status $(ARGS)

arm64: setup
	@$(BIN)/python tools/arm64.py

test-arm64: arm64 etcd ## Run the test kit's tests and a cluster of mixed architectures under QEMU (needs Debian 12)
	$(IN_MEMORY) .tools/arm64/bin/python -m pytest -m "not system" tests/unit/testing
	$(BIN)/python -m pytest tests/e2e/test_mixed_architectures.py

wine: setup ## Install a Windows Python under Wine, for tools/wine.py (needs root, Debian 12 and micromamba)
	@$(BIN)/python tools/wine.py

test-wine: wine ## Run the test kit's tests on Windows under Wine, and name those that do not apply there
	$(BIN)/python tools/wine.py python -m pytest -m "not system" tests/unit/testing $(ARGS)

test-macos: setup ## Run the tests of `make test` and of the test kit in an imitation of macOS
	$(BIN)/python -m tests.kit.machines.macos -m pytest $(PYTEST_ARGS) -m core
	$(BIN)/python -m tests.kit.machines.macos -m pytest $(PYTEST_ARGS) -m "not system and not core" tests/unit/testing

test-kit: setup ## Run only the fast tests of the test kit, objstore.testing
	$(PYTEST) -m "not system" tests/unit/testing

first-steps: ## Test `make run` in a terminal, as the README describes it (needs port 9000, and no ./data)
	@$(PYTHON) tools/first_steps.py

check: ## Run the CI pipeline: the manual, the wheel, `make run` on fresh machines, the fast and system tests
	.ci/run

check-extended: ## Run the scheduled pipeline: all clients, the system tests and the extended tests
	.ci/run extended

# For the workflows' Debian containers, where the checkout belongs to another user than root.
ci-machine:
	apt-get update
	DEBIAN_FRONTEND=noninteractive apt-get install -y --no-install-recommends e2fsprogs iproute2 maven python3-venv slapd
	git config --global --add safe.directory "$(CURDIR)"

actionlint: export PATH := $(PATH):$(CURDIR)/.tools/actionlint/bin
actionlint: ## Check the workflows in .github/ (installs actionlint with micromamba unless it is on PATH)
	@command -v actionlint > /dev/null || \
		micromamba create --quiet --yes --prefix "$(CURDIR)/.tools/actionlint" --override-channels --channel conda-forge actionlint
	actionlint .github/workflows/*.yml

# Runs every time. A stamp file in each environment records whether it is up to date.
BOOTSTRAP = @command -v "$(PYTHON)" > /dev/null || { echo "setup: $(PYTHON) not found; on Debian and Ubuntu: apt install python3-venv" >&2; exit 1; }; \
	PYTHONDONTWRITEBYTECODE="$(PYTHONDONTWRITEBYTECODE)" "$(PYTHON)" -EsS tools/bootstrap.py $(KEPT)

setup: ## Create .venv/ from the lock file
	$(BOOTSTRAP) dev

# Without the development packages, unless .venv/ has them already.
setup-run:
	$(BOOTSTRAP) serve

.venv-%/.objstore-stamp: always
	$(BOOTSTRAP) $*

# Tests import from this environment, so it must use the same Python as .venv.
.venv-clients-browser/.objstore-stamp: setup always
	@$(BIN)/python -EsS tools/bootstrap.py --this-python clients-browser

# Aliases without the `more-` prefix for the optional client environments.
RARE := $(patsubst requirements/more-%.lock,.venv-%/.objstore-stamp,$(wildcard requirements/more-clients-*.lock))
$(RARE): .venv-%/.objstore-stamp: .venv-more-%/.objstore-stamp ; @:

always:

# mypy and the tidy tests run in parallel, on one core each.
gates: format-check lint contracts ## Run the static checks: format, lint, import contracts, types, conventions
	@{ $(TYPES); } & types=$$!; $(BIN)/python -m pytest -q tests/tidy; tidy=$$?; wait $$types && exit $$tidy

fmt: setup ## Format the code and apply automatic lint fixes
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix --quiet . || true

format-check: setup
	$(BIN)/ruff format --check --quiet .

lint: setup ## Run the linter
	$(BIN)/ruff check --quiet .

contracts: setup ## Check the import rules between layers
	$(BIN)/lint-imports --no-cache > .contracts.log || { cat .contracts.log; exit 1; }

types: setup ## Check types, and those of the package also for Windows and macOS
	$(TYPES)

tidy: setup ## Check the project's conventions (tests/tidy)
	$(BIN)/python -m pytest -q tests/tidy

needs: announce-test announce-test-fast announce-test-system ## Show how long each test tier takes and what it will skip on this machine

needs-check: setup ## Fail unless this machine has every prerequisite that CI requires
	@$(BIN)/python -m tests.needs --check

# Runs before setup, with the system Python. If that is too old, setup reports it.
announce-%: always
	@! "$(PYTHON)" -c 'import sys; sys.exit(sys.version_info < (3, 11))' 2> /dev/null || "$(PYTHON)" -E -s -m tests.needs $*

clients: $(patsubst requirements/%.lock,.venv-%/.objstore-stamp,$(wildcard requirements/clients*.lock))

client-programs: ## Install the non-Python S3 clients for the system tests (as root, some through apt-get)
	@$(PYTHON) -I tools/client_programs.py

clients-all: clients $(patsubst requirements/%.lock,.venv-%/.objstore-stamp,$(wildcard requirements/more-clients*.lock)) ## Install all test clients, including large Python packages and slow builds (rclone, restic, Litestream, OpenTofu)
	@$(PYTHON) -I tools/client_programs.py all
	-@$(BIN)/python tools/arm64.py
	-@$(BIN)/python tools/wine.py

etcd: setup ## Download etcd into .tools/ unless it is installed
	@$(BIN)/python tools/etcd.py

etcd-versions: setup ## Put etcd 3.4 to 3.7 into .tools/etcd/ for the system tests (needs Debian and Go)
	@$(BIN)/python tools/etcd.py versions

build: setup ## Build the wheel into dist/
	rm -f dist/*.whl
	$(BIN)/python -m build --wheel --no-isolation --outdir dist . > /dev/null

image: ## Build the container image `objstore` with Podman or Docker (ARGS="--base debian:13-slim --tag NAME")
	@$(PYTHON) deploy/image/build.py image $(ARGS)

image-smoke: ## Build the image, and store an object in a container of it (ENGINE=docker or podman)
	@$(PYTHON) deploy/image/build.py image --engine $(ENGINE) --tag objstore:smoke $(ARGS)
	@$(PYTHON) tools/image_smoke.py $(ENGINE) objstore:smoke

deb: ## Build the Debian package into dist/ with Podman or Docker (ARGS="--base debian:13-slim")
	@$(PYTHON) deploy/image/build.py deb $(ARGS)

chart: ## Package the Helm chart into dist/ (needs helm)
	helm package deploy/helm/objstore --destination dist

release: setup etcd ## Test the upgrade from the last release, and build all files of a release into dist/VERSION/ (ARGS=--help)
	@$(BIN)/python tools/release.py $(ARGS)

audit: setup ## Look up the locked runtime dependencies in the OSV vulnerability database (ARGS="--service-url URL")
	@$(BIN)/python tools/dependencies.py $(ARGS)

smoke: build ## Install and test the wheel on the oldest and newest Python (PYTHONS="3.12 /opt/bin/python3.14")
	$(IN_MEMORY) $(BIN)/python tools/smoke.py $(PYTHONS)

bench: setup ## Run the end-to-end benchmarks and write to results/ (ARGS="--rounds 3")
	$(BIN)/python benchmarks/e2e_bench.py $(ARGS)
	$(BIN)/python benchmarks/replicas_bench.py

bench-large: setup ## Measure healing, housekeeping and backups at millions of objects (ARGS="--soak-minutes 60")
	$(BIN)/python -m benchmarks.large_bench $(ARGS)

bench-overload: setup ## Measure fairness, memory and rebuild speed under overload (ARGS="--minio PATH")
	$(BIN)/python -m benchmarks.overload_bench $(ARGS)

sim: setup ## Replay one simulated schedule (SEED=n; ARGS=--trace prints every event)
	$(BIN)/python -m tests.kit.log_simulation --seed $(SEED) $(ARGS)

sim-campaign: setup ## Run SCHEDULES=n simulated schedules starting at SEED=n (needs a C compiler)
	rm -rf build/simulator
	$(BIN)/python tools/compiled_simulator.py build/simulator
	cd build/simulator && ../../$(BIN)/python -m tests.kit.log_simulation --seed $(SEED) --schedules $(SCHEDULES)

sim-exhaustive: setup ## Model-check the replication protocol at the larger scopes, with mutation tests
	OBJSTORE_SIM_SCOPES=large $(BIN)/python -m pytest -q -p no:cacheprovider --timeout 3600 tests/sim/test_exhaustive.py

fuzz: .venv-fuzz/.objstore-stamp ## Fuzz the parsers of untrusted input (SECONDS=60 per parser, ARGS="xml target")
	PYTHONPATH=. .venv-fuzz/bin/python tests/fuzz/run.py --seconds $(SECONDS) $(ARGS)

conformance: setup .venv-s3tests/.objstore-stamp ## Run the public s3-tests suite (S3_TESTS=DIR)
	$(BIN)/python -m tests.conformance.run_s3_tests $(S3_TESTS) $(ARGS)

conformance-iceberg: setup ## Run Iceberg's REST compatibility kit without network access (SUITES=DIR, ARGS=--update)
	$(BIN)/python -m tests.conformance.run_iceberg_kit "$(or $(SUITES),$(error set SUITES to a directory outside the repository))" $(ARGS)

conformance-keycloak: setup .venv-s3tests/.objstore-stamp ## Run the s3-tests that need a local Keycloak (S3_TESTS=DIR)
	$(BIN)/python -m tests.conformance.run_keycloak_tests $(S3_TESTS)

conformance-sdks: setup ## Run the suites of MinIO's SDKs, pyarrow and s3fs without network access (SUITES=DIR, ARGS=--help)
	$(BIN)/python -m tests.conformance.sdks "$(or $(SUITES),$(error set SUITES to a directory outside the repository))" $(ARGS)

docs: setup ## Regenerate the generated documentation pages
	$(BIN)/python -m tools.pages.settings
	$(BIN)/python -m tools.pages.limits
	$(BIN)/python -m tools.pages.redundancy
	$(BIN)/python -m tools.pages.operations
	$(BIN)/python -m tools.pages.minio_sdks
	$(BIN)/python -m tools.pages.cli
	$(BIN)/python -m tools.pages.preloads
	$(BIN)/python -m tools.pages.admin_types
	$(BIN)/python -m tools.pages.chart
	$(BIN)/python -m tests.conformance.page

docs-site: .venv-docs/.objstore-stamp ## Build the manual into build/site/; fails on a broken link or a page missing from the navigation
	.venv-docs/bin/python -m tools.pages.site

pictures: .venv-clients-browser/.objstore-stamp etcd ## Retake the web console screenshots in docs/images/
	PYTHONPATH=. $(BIN)/python tools/pictures.py

vendor: ## Regenerate the web console's vendored libraries from npm (ARGS=--check only compares)
	@$(PYTHON) tools/vendor.py $(ARGS)

fresh-machines: ## Test `make run` on fresh Debian 12 and 13 systems; needs root (ARGS="--release 13 --user root run test")
	@$(IN_MEMORY) $(PYTHON) tools/fresh_machines.py $(ARGS)

clean: ## Remove build output and caches; keep environments and data
	rm -rf dist build .contracts.log .mypy_cache .ruff_cache .pytest_cache .import_linter_cache
