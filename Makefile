# All tasks for developers and CI; `make help` lists them.
.DEFAULT_GOAL := help
SHELL := /bin/bash
# If another user created .venv with a Python that this user cannot run (`sudo make demo`), this user gets his own.
ifndef VENV
VENV := $(shell [ ! -e .venv ] || [ -x "$$(readlink -f .venv/bin/python)" ] && echo .venv || echo .venv-$$(id -u))
endif
BIN := $(VENV)/bin
# About four minutes on two idle cores.
SEEDS ?= 900
FIRST_SEED ?= 1
LINK_SEEDS ?= 40
PROXY_SEEDS ?= 12
JOBS ?= 0
MINUTES ?= 30
SOAK_SEED = $(if $(filter command line,$(origin FIRST_SEED)),$(FIRST_SEED),$$(date +%s))
COMPOSE_IN_TEST ?= kill-leader disconnect-leader full-volume
ARGS ?=
# Images for CI often set it; each of the many processes of the tests would then compile all modules anew.
unexport PYTHONDONTWRITEBYTECODE

.PHONY: help
help: ## this list
	@awk -F ':.*## ' '/^[a-z-]+:.*## / {printf "  make %-16s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

# The demo installs only run-time dependencies into the virtual environment; all other targets also install linters
# and test tools. The versions are those of requirements/. When these files change, the environment is updated.
$(VENV)/.run: scripts/install.sh pyproject.toml requirements/run.txt requirements/uv.txt requirements/build.txt
	@PYTHON=$(PYTHON) scripts/install.sh $(VENV) run
	@touch $@
$(VENV)/.ready: scripts/install.sh pyproject.toml requirements/develop.txt requirements/uv.txt requirements/build.txt
	@PYTHON=$(PYTHON) scripts/install.sh $(VENV) develop
	@touch $(VENV)/.run $@

# A target lists its programs first, so that it does not fail after minutes of work.
needs-%:
	@command -v $* >/dev/null || { echo "make $(MAKECMDGOALS): the program $* is missing; install it, or add it to PATH" >&2; exit 2; }

.PHONY: setup
setup: $(VENV)/.ready ## create the virtual environment

.PHONY: lock
lock: setup ## update requirements/ after a change of pyproject.toml: [ARGS=--upgrade]
	VENV=$(VENV) scripts/lock.sh $(ARGS)

.PHONY: upgrade
upgrade: setup ## lock the newest versions that pyproject.toml allows, then run all tests
	VENV=$(VENV) scripts/lock.sh --upgrade
	$(MAKE) test-all

# Run `make test integration` with the versions that `pip install` installs today
.PHONY: test-newest
test-newest:
	@PYTHON=$(PYTHON) scripts/install.sh $(VENV)-newest newest
	@touch $(VENV)-newest/.run $(VENV)-newest/.ready
	$(MAKE) VENV=$(VENV)-newest test integration

.PHONY: demo
demo: $(VENV)/.run ## run three replicas, two services behind Envoys, and traffic between them
	@$(BIN)/raftmesh up $(ARGS)

# The three tiers of tests (CONTRIBUTING.md). The last line of `test` and `test-rest` prints the duration of each stage.
TIERS := tests/e2e tests/integration tests/unit
STAGES := check unit test-smoke test-demo
REST := test-tiers test-deployments test-side-by-side test-faults test-kubernetes

# Run stages in turn. The background stage has no deadline in real time, so it runs on the CPU time that they leave,
# and its output follows theirs. $(call run_stages,stages,background stage)
define run_stages
@log=$$(mktemp); set -m; nice -n 19 $(MAKE) --no-print-directory $(2) >$$log 2>&1 </dev/null & \
background=$$!; set +m; trap 'kill -- -$$background 2>/dev/null; rm -f $$log' EXIT; \
took=; for stage in $(1); do \
    began=$$SECONDS; \
    $(MAKE) --no-print-directory $$stage || { echo "make $@: $$stage failed"; exit 1; }; \
    took+=" $$stage $$((SECONDS - began)) s,"; \
done; \
began=$$SECONDS; wait $$background; status=$$?; cat $$log; \
((status == 0)) || { echo "make $@: $(2) failed"; exit 1; }; \
echo "make $@: all stages passed;$$took $(2) $$((SECONDS - began)) s more"
endef

.PHONY: unit
unit: setup ## run the unit tests, in under a minute; or all of one package, also the slow ones: [PKG=xds/protocol]
	$(BIN)/python -m pytest tests/unit/$(PKG) $(if $(PKG),,-m unit -n 2 --dist loadfile) $(ARGS)

.PHONY: test
test: setup ## run checks, unit tests, smoke tests with real replicas and Envoys, the demo and a short simulation; needs no root
	$(call run_stages,$(STAGES),test-sim)

.PHONY: test-all
test-all: test ## also run what takes long, or needs root, Docker or a browser
	@$(MAKE) --no-print-directory test-rest test-long

.PHONY: test-rest test-cpu-bound
test-rest: setup
	$(call run_stages,$(REST),test-cpu-bound)
# The seeds follow those of `test-sim`.
test-cpu-bound: setup
	$(call pytest,0,cpu_bound and not long,tests/unit)
	@$(MAKE) --no-print-directory sim FIRST_SEED=21 SEEDS=40 LINK_SEEDS=4 PROXY_SEEDS=3

# The scenarios of `test-faults` must not run beside the containers. Linux gives all of Docker the CPU share of one
# session, and each of their processes has its own, so a restarted replica would need minutes.
.PHONY: test-side-by-side test-faults test-conformance
test-side-by-side: setup
	@$(MAKE) --no-print-directory --jobs 2 --output-sync=recurse test-compose test-wheel test-conformance
# The scenarios mostly wait, so more of them than cores run at a time.
test-faults: setup opa
	$(BIN)/python -m pytest tests/faults tests/fault_matrix -m 'not long' -rfEs -n 3 --dist worksteal $(ARGS)
test-conformance:
	$(BIN)/python -m pytest tests/conformance -rfEs -n 2 --dist worksteal $(ARGS)

# The first two keep one core busy each, and end at about the same time.
.PHONY: test-deployments test-applications test-pairwise
test-deployments: setup opa
	@$(MAKE) --no-print-directory --jobs 2 --output-sync=recurse test-applications test-pairwise docs
test-applications test-pairwise: test-%:
	$(BIN)/python -m pytest tests/$* -m 'not long' -rfEs $(ARGS)

# The scripts that set up Docker or a fresh environment only run without a time limit.
TIME_LIMIT = $(if $(filter command line,$(origin MINUTES)),--minutes $(MINUTES))
# Long tests mostly wait, so three run at a time, in the ledger's order. ARGS=-n0 runs one after the other.
RECORDED = --ledger -n 3 --no-loadscope-reorder $(TIME_LIMIT)
.PHONY: test-long
test-long: needs-git setup opa ## run the long tests, the most overdue first, and record them in tests/ledger.jsonl: [MINUTES=40]
	@$(ON_KUBERNETES) tmp=$$(mktemp -d /tmp/test-XXXX); \
	$(BIN)/python -m pytest -m long $(RECORDED) --basetemp $$tmp $(ARGS) && rm -rf $$tmp
	$(if $(TIME_LIMIT)$(ARGS),,@PYTEST_ADDOPTS=--ledger $(MAKE) --no-print-directory test-wheel WHEEL_DEMO='--zones 2' test-compose HOWTO=yes test-overlay)

.PHONY: test-release
test-release: require-programs ## as root, run the release tests that have not passed on this product code, and record them: [MINUTES=40]
	@$(ON_KUBERNETES) tmp=$$(mktemp -d /tmp/test-XXXX); \
	$(BIN)/python -m pytest -m 'not compose' --release-suite $(RECORDED) --basetemp $$tmp $(ARGS) && rm -rf $$tmp
	$(if $(TIME_LIMIT)$(ARGS),,@PYTEST_ADDOPTS='--release-suite --ledger' $(MAKE) --no-print-directory test-compose HOWTO=yes test-overlay)

# Test files run side by side; those with processes mostly wait. ARGS=-n0 runs one after the other. In the usual folders
# of xdist, the paths of sockets would be too long. The files stay if a test fails. $(call pytest,workers,markers,folders)
pytest = tmp=$$(mktemp -d /tmp/test-XXXX); $(BIN)/python -m pytest $(3) \
	--dist loadfile -n $(1) --basetemp $$tmp -m '$(2)' $(ARGS) && rm -rf $$tmp

# Integration tests of each main use: a cluster, Compose, zones, and the API at any replica.
SMOKE_TESTS := $(addprefix tests/integration/,process/test_raft_cluster.py compose zones/test_traffic.py client/test_discovery.py)
SMOKE_TESTS += tests/integration/xds/test_golden.py tests/integration/cp/proxies/test_runners.py
WITHOUT_SMOKE_TESTS := $(addprefix --ignore ,$(SMOKE_TESTS))
.PHONY: test-smoke
test-smoke: setup
	$(call pytest,3,not long,$(SMOKE_TESTS))

.PHONY: integration
integration: setup ## run the integration tests that `make test` leaves out, except for slow and long ones; needs no root
	$(call pytest,3,not (slow or long),tests/integration $(WITHOUT_SMOKE_TESTS))

# The real OPA, for the tests of MeshOPA (docs/security/end-users.md). If it cannot be installed, they are skipped.
export OPA_TOOLS ?= $(abspath .venv-opa)

# Install OPA for the tests from conda-forge; needs micromamba
.PHONY: opa
opa:
	@[ -x $(OPA_TOOLS)/bin/opa ] || micromamba create --quiet --yes --prefix $(OPA_TOOLS) --channel conda-forge 'opa>=1' || \
	    echo "*** THE TESTS WITH OPA ARE SKIPPED: it cannot be installed, see the reason above ***"

VAULT_TOOLS ?= $(abspath .venv-vault)
$(VAULT_TOOLS)/bin/vault: | needs-micromamba
	micromamba create --quiet --yes --prefix $(VAULT_TOOLS) --channel conda-forge vault=2.0.1

# Follow the guide for Vault with a real one, from conda-forge or [VAULT_BINARY=path]
.PHONY: test-vault
test-vault: export VAULT_BINARY ?= $(VAULT_TOOLS)/bin/vault
test-vault: setup $(if $(VAULT_BINARY),,$(VAULT_TOOLS)/bin/vault)
	$(BIN)/python -m pytest tests/integration/cp/pki -rs -k 'vault or guide' $(ARGS)

# Test proxyless gRPC with grpc-java from Maven Central; needs JDK 25 and Maven
.PHONY: test-java
test-java: needs-javac needs-mvn setup
	$(BIN)/python -m pytest tests/integration/proxyless -rs -k java $(ARGS)

# The tests of `make integration`, and the slow ones that need real time. In one run, each file is collected and set up only once.
.PHONY: test-tiers
test-tiers: setup opa
	$(call pytest,3,not (unit or cpu_bound or compose or long),$(TIERS) $(WITHOUT_SMOKE_TESTS))

.PHONY: test-demo
test-demo: setup
	$(BIN)/raftmesh up --script

.PHONY: test-sim
test-sim:
	@$(MAKE) --no-print-directory sim SEEDS=20 LINK_SEEDS=2 PROXY_SEEDS=1

# Build the wheel, and run the demo from a fresh environment
.PHONY: test-wheel
test-wheel: setup
	@dist=$$(mktemp -d); trap 'rm -rf $$dist' EXIT; \
	export PYTHON=$(BIN)/python; scripts/wheel.sh $$dist && scripts/test_wheel.sh $$dist/*.whl $(WHEEL_DEMO)

.PHONY: packages
packages: needs-git needs-micromamba needs-dpkg-deb needs-rpmbuild setup ## build the wheel, the .deb, the .rpm and the tarball in dist/; needs micromamba, dpkg-deb and rpmbuild
	@work=$$(mktemp -d); trap 'rm -rf $$work' EXIT; export PYTHON=$(BIN)/python SOURCE_DATE_EPOCH=$$(git log -1 --format=%ct); \
	scripts/wheel.sh $$work && scripts/package/tree.sh $$work/*.whl $$work/tree && \
	scripts/package/pack.sh $$work/tree dist && cp $$work/*.whl dist && ls dist

.PHONY: release
release: $(addprefix needs-,git docker buildah micromamba dpkg-deb rpmbuild debootstrap systemd-nspawn) setup ## as root, make a release in dist/, with its commit and tag: VERSION=0.3.0 (docs/development/releasing.md)
	@KUBE_TOOLS=$(KUBE_TOOLS) VENV=$(VENV) scripts/release.sh $(VERSION)

# Run Kuma's conformance cases in the folder RAFTMESH_CONFORMANCE: [SUITE=name]
.PHONY: conformance
conformance: setup
	$(BIN)/python -m pytest tests/conformance -s $(if $(SUITE),-k $(SUITE)) $(ARGS)

.PHONY: sim
sim: setup ## simulate clusters under random faults: SEEDS=n FIRST_SEED=k [JOBS=cores]
	$(BIN)/python -m chaos.simulate replicas --seeds $(SEEDS) --first-seed $(FIRST_SEED) --jobs $(JOBS)
	$(BIN)/python -m chaos.simulate zones --seeds $(LINK_SEEDS) --first-seed $(FIRST_SEED) --jobs $(JOBS)
	$(BIN)/python -m chaos.simulate proxies --seeds $(PROXY_SEEDS) --first-seed $(FIRST_SEED) --jobs $(JOBS)

.PHONY: soak
soak: setup ## simulate replicas, then proxies, for MINUTES=n each, with new seeds, or from FIRST_SEED=k on
	$(BIN)/python -m chaos.simulate replicas --minutes $(MINUTES) --jobs $(JOBS) --first-seed $(SOAK_SEED)
	$(BIN)/python -m chaos.simulate proxies --minutes $(MINUTES) --jobs $(JOBS) --first-seed $(SOAK_SEED)

$(VENV)/.mutation: $(VENV)/.ready requirements/mutation.txt
	$(BIN)/pip install --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r requirements/mutation.txt
	@touch $@

.PHONY: mutation-testing
mutation-testing: $(VENV)/.mutation ## mutate the safety-critical modules, and list the mutants that no unit test detects: [ARGS="'cp.restore.*'"]
	$(BIN)/mutmut run $(ARGS)
	$(BIN)/mutmut results

# If the machine does not support a stage (exit status 2), print a message and continue, unless STRICT_CI is set:
# $(call where_possible,stage,command)
where_possible = status=0; $(2) || status=$$?; if [[ $$status = 2 && -z "$(STRICT_CI)" ]]; then \
	echo "*** $(1) IS SKIPPED: this machine does not support it, see the reason above ***"; exit 0; fi; exit $$status

# The programs of Kubernetes (docs/development/kubernetes-rig.md). If they cannot be installed, the tests are skipped.
KUBE_TOOLS ?= $(abspath .venv-kubernetes)
ON_KUBERNETES = export KUBE_TOOLS=$(KUBE_TOOLS); [ $$(id -u) != 0 ] || chaos/harness/kubernetes.sh tools /tmp;

# As root, install OPA and Kubernetes, and fail if any program that the tests need is missing
.PHONY: require-programs
require-programs: setup opa
	@$(ON_KUBERNETES) $(BIN)/python -m tests.support.programs

.PHONY: test-kubernetes
test-kubernetes: setup opa
	@$(ON_KUBERNETES) $(BIN)/python -m pytest tests/kubernetes -rs -n 2 --dist loadgroup -m 'not long' $(ARGS)

.PHONY: kubernetes
kubernetes: setup opa ## as root, run all tests on a real Kubernetes cluster, also the long ones: [ARGS="-k rolling"]
	@$(ON_KUBERNETES) $(BIN)/python -m pytest tests/kubernetes -rs $(ARGS)
	@$(ON_KUBERNETES) [ -n '$(ARGS)' ] || $(BIN)/python -m pytest tests/pairwise/test_pairs.py -k PODS

.PHONY: gateway-api
gateway-api: needs-go setup ## as root and with Go, run the Gateway API's conformance suite on a real cluster: [ARGS=--sidecars]
	@$(ON_KUBERNETES) $(BIN)/python -m tests.support.kubernetes.gateway_api_suite $(ARGS)

.PHONY: demo-kubernetes
demo-kubernetes: setup ## as root, follow the guides for Kubernetes on a real cluster, without a registry: [ARGS=--keep]
	@$(ON_KUBERNETES) $(BIN)/python -m tests.support.kubernetes.guides $(ARGS)

.PHONY: test-compose
test-compose: setup
	@$(call where_possible,$@,PYTHON=$(BIN)/python TOPOLOGY=mesh FAULT="$(COMPOSE_IN_TEST)" compose/test.sh)

# Test `raftmesh compose` on real Docker; installs Compose 2 from conda-forge if necessary
.PHONY: test-overlay
test-overlay: setup
	@$(call where_possible,$@,PYTHON=$(BIN)/python compose/test-overlay.sh $(ARGS))

.PHONY: compose-test
compose-test: needs-docker setup ## inject faults into replicas in containers: [FAULT="name ..."] [TOPOLOGY=cluster-5|mesh|zones|outages]
	PYTHON=$(BIN)/python FAULT="$(FAULT)" TOPOLOGY=$(TOPOLOGY) compose/test.sh

.PHONY: check
check: setup ## check format, lint, types and imports
	$(BIN)/ruff format --check .
	$(BIN)/ruff check .
	DENO_NO_UPDATE_CHECK=1 $(BIN)/deno fmt --check
	DENO_NO_UPDATE_CHECK=1 $(BIN)/deno lint
	DENO_NO_UPDATE_CHECK=1 $(BIN)/deno check --quiet cp/ui
	$(BIN)/mypy
	$(BIN)/lint-imports

.PHONY: format
format: setup ## format the code, and fix lint errors where ruff can
	DENO_NO_UPDATE_CHECK=1 $(BIN)/deno fmt
	$(BIN)/ruff format .
	$(BIN)/ruff check --fix .

BENCH = $(if $(PROXIES),RAFTMESH_BENCH_PROXIES=$(PROXIES)) $(if $(SERVICES),RAFTMESH_BENCH_SERVICES=$(SERVICES)) \
	$(if $(CHANGES),RAFTMESH_BENCH_CHANGES=$(CHANGES)) \
	$(if $(filter command line,$(origin MINUTES)),RAFTMESH_BENCH_MINUTES=$(MINUTES)) $(BIN)/python -m bench $(ARGS)

.PHONY: reference
reference: setup ## make docs/reference and the recorded help again, after a change of settings, kinds or commands
	$(BIN)/python -m scripts.reference

$(VENV)-docs/.ready: requirements/docs.txt | $(VENV)/.run
	$(BIN)/python -m venv $(VENV)-docs
	$(VENV)-docs/bin/pip install --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r $<
	@touch $@

.PHONY: docs
docs: $(VENV)-docs/.ready ## build the documentation site in build/site, failing on any broken link; or serve it: [ARGS=serve]
	NO_MKDOCS_2_WARNING=1 $(VENV)-docs/bin/mkdocs $(if $(filter serve,$(ARGS)),serve,build --strict)

.PHONY: bench
bench: setup opa ## run benchmarks: [NAME=peers] [PROXIES=300,1000] [SERVICES=100,1000] [CHANGES=n] [MINUTES=n]; results are also saved in bench/results/
	$(if $(filter kubernetes,$(NAME)),@$(ON_KUBERNETES)) $(BENCH) $(NAME)

# The former build runs with the dependencies of this one.
.PHONY: bench-compare
bench-compare: needs-git setup ## print ratios to a former build: BASE=commit [NAME=peers|operator|growth|large|start|writes|failover|cluster|history|data_path|host] [PROXIES=300]
	@git rev-parse --quiet --verify '$(BASE)^{commit}' >/dev/null || \
	    { echo "BASE: '$(BASE)' is not a commit; use for example BASE=main"; exit 2; }
	@base=$$(mktemp -d); trap 'rm -rf $$base' EXIT; git archive '$(BASE)' | tar -x -C $$base && \
	ln -s $(abspath $(VENV)) $$base/.venv && $(BENCH) --against $$base $(or $(NAME),peers)

.PHONY: clean
clean: ## delete everything that make created
	rm -rf $(VENV) $(VENV)-newest $(VENV)-docs .venv-compose .venv-kubernetes .venv-opa .venv-vault .venv-python .venv-gcc build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis run bench/results
