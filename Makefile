# All tasks for developers and CI; `make help` lists them.
.DEFAULT_GOAL := help
SHELL := /bin/bash
PYTHON ?= python3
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
PROXY_MINUTES ?= $(MINUTES)
SOAK_SEED = $(if $(filter command line,$(origin FIRST_SEED)),$(FIRST_SEED),$$(date +%s))
CHAOS_IN_TEST ?= kill-leader deaf-leader power-loss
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

.PHONY: setup
setup: $(VENV)/.ready ## create the virtual environment

.PHONY: lock
lock: setup ## update requirements/ after a change of pyproject.toml: [ARGS=--upgrade]
	VENV=$(VENV) scripts/lock.sh $(ARGS)

.PHONY: upgrade
upgrade: setup ## lock the newest versions that pyproject.toml allows, then run all tests
	VENV=$(VENV) scripts/lock.sh --upgrade
	$(MAKE) test-all

.PHONY: test-newest
test-newest: ## run `make test` with the versions that `pip install` installs today
	@PYTHON=$(PYTHON) scripts/install.sh $(VENV)-newest newest
	@touch $(VENV)-newest/.run $(VENV)-newest/.ready
	$(MAKE) VENV=$(VENV)-newest test

.PHONY: demo
demo: $(VENV)/.run ## run three replicas, two services behind Envoys, and traffic between them
	@$(BIN)/raftmesh up $(ARGS)

.PHONY: demo-script
demo-script: $(VENV)/.run ## the same, unattended, then with two zones; exits with 0 if every step succeeds
	$(BIN)/raftmesh up --script $(ARGS)
	$(BIN)/raftmesh up --script --zones 2 $(ARGS)

# The three tiers of tests (CONTRIBUTING.md). The last line of `test` and `test-rest` prints the duration of each stage.
TIERS := tests/e2e tests/integration tests/unit
STAGES := check unit integration test-demo test-sim
REST := docs conformance test-compute test-slow test-catalogue test-some-applications test-side-by-side test-some-pairwise test-kubernetes

# $(call run_stages,stages)
define run_stages
@took=; for stage in $(1); do \
    began=$$SECONDS; \
    $(MAKE) --no-print-directory $$stage || { echo "make $@: $$stage failed"; exit 1; }; \
    took+=" $$stage $$((SECONDS - began)) s,"; \
done; echo "make $@: all stages passed;$${took%,}"
endef

.PHONY: unit
unit: setup ## run the unit tests, in under a minute; or all of one package, also the slow ones: [PKG=xds/protocol]
	$(BIN)/python -m pytest tests/unit/$(PKG) $(if $(PKG),,-m unit -n 2 --dist loadfile) $(ARGS)

.PHONY: test
test: ## run checks, unit and integration tests, the demo and a short simulation; needs no root
	$(call run_stages,$(STAGES))

.PHONY: test-all
test-all: test ## also run what takes long, or needs root, Docker or a browser
	@$(MAKE) --no-print-directory test-rest test-long

# The simulation has no deadline in real time, so it can run on the CPU time that the other stages leave (ADR 134).
.PHONY: test-rest test-stages test-more-sim test-compute
test-rest: setup
	@log=$$(mktemp); set -m; nice -n 19 $(MAKE) --no-print-directory test-more-sim >$$log 2>&1 </dev/null & \
	behind=$$!; set +m; trap 'kill -- -$$behind 2>/dev/null; rm -f $$log' EXIT; \
	$(MAKE) --no-print-directory test-stages || exit; began=$$SECONDS; wait $$behind; status=$$?; cat $$log; \
	echo "make $@: test-more-sim ended $$((SECONDS - began)) s after the other stages, with status $$status"; exit $$status
test-stages:
	$(call run_stages,$(REST))
test-compute: setup
	$(call pytest,2,compute and not long,tests/unit)
test-more-sim:
	@$(MAKE) --no-print-directory sim SEEDS=100 LINK_SEEDS=10 PROXY_SEEDS=4

# Each of the two keeps about one core busy.
.PHONY: test-side-by-side test-faults
test-side-by-side: setup
	@$(MAKE) --no-print-directory --jobs 2 --output-sync=recurse test-compose test-faults
test-faults:
	$(call run_stages,test-wheel-newest test-chaos test-outages)

.PHONY: test-long
test-long: setup opa ## run the part of test-all that CI leaves to the night (ADR 134)
	$(call pytest,3,long,$(TIERS))
	@$(MAKE) --no-print-directory test-wheel test-compose HOWTO=yes test-overlay test-pairwise applications fault-matrix mutation-checks

# Test files run side by side; those with processes mostly wait. ARGS=-n0 runs one after the other. In the usual folders
# of xdist, the paths of sockets would be too long. The files stay if a test fails. $(call pytest,workers,markers,folders)
pytest = tmp=$$(mktemp -d /tmp/test-XXXX); $(BIN)/python -m pytest $(3) \
	--dist loadfile -n $(1) --basetemp $$tmp -m '$(2)' $(ARGS) && rm -rf $$tmp

.PHONY: integration
integration: setup ## run the integration tests, with real sockets, replicas and Envoys
	$(call pytest,3,not slow,tests/integration)

# The real OPA, for the tests of MeshOPA (docs/security/opa.md). If it cannot be installed, they are skipped.
export OPA_TOOLS ?= $(abspath .venv-opa)
WITH_OPA = PATH=$(OPA_TOOLS)/bin:$$PATH

.PHONY: opa
opa: ## install OPA for the tests from conda-forge; needs micromamba
	@[ -x $(OPA_TOOLS)/bin/opa ] || micromamba create --quiet --yes --prefix $(OPA_TOOLS) --channel conda-forge 'opa>=1' || \
	    echo "*** THE TESTS WITH OPA ARE SKIPPED: it cannot be installed, see the reason above ***"

VAULT_TOOLS ?= $(abspath .venv-vault)
$(VAULT_TOOLS)/bin/vault:
	micromamba create --quiet --yes --prefix $(VAULT_TOOLS) --channel conda-forge vault=2.0.1

.PHONY: test-vault
test-vault: export VAULT_BINARY ?= $(VAULT_TOOLS)/bin/vault
test-vault: setup $(if $(VAULT_BINARY),,$(VAULT_TOOLS)/bin/vault) ## follow the guide for Vault with a real one, from conda-forge or [VAULT_BINARY=path]
	$(BIN)/python -m pytest tests/integration/cp/pki -rs -k 'vault or guide' $(ARGS)

.PHONY: test-java
test-java: setup ## test proxyless gRPC with grpc-java from Maven Central; as root on Debian, it installs a missing JDK and Maven
	@command -v javac >/dev/null && command -v mvn >/dev/null || \
	    { apt-get update -qq && apt-get install -y -qq --no-install-recommends default-jdk-headless maven; }
	$(BIN)/python -m pytest tests/integration/proxyless -rs -k java $(ARGS)

.PHONY: test-slow
test-slow: setup opa
	$(call pytest,3,slow and not (compute or compose or long),$(TIERS) --ignore $(CATALOGUE))

# Its fifty Envoys need the machine for themselves.
CATALOGUE := tests/e2e/policies/test_outages.py

.PHONY: test-catalogue
test-catalogue: setup opa
	$(BIN)/python -m pytest $(CATALOGUE) $(ARGS)

.PHONY: test-demo
test-demo: setup
	$(BIN)/raftmesh up --script

.PHONY: test-sim
test-sim:
	@$(MAKE) --no-print-directory sim SEEDS=20 LINK_SEEDS=2 LINK_ARGS=--only-seeds PROXY_SEEDS=1

.PHONY: test-wheel test-wheel-newest
test-wheel-newest:
	@$(MAKE) --no-print-directory test-wheel ONLY_NEWEST=yes
test-wheel: setup ## build the wheel, and run the demo from fresh environments of the oldest and the newest Python
	@dist=$$(mktemp -d); trap 'rm -rf $$dist' EXIT; \
	PYTHON=$(BIN)/python scripts/wheel.sh $$dist && scripts/test_wheel.sh $$dist/*.whl

.PHONY: journey
journey: setup ## as root, follow the guides from one replica to two zones, from the wheel and under traffic: [WHEEL=path]
	$(BIN)/python -m pytest tests/e2e/howto/test_journey.py -s -rs $(ARGS)

.PHONY: release
release: setup ## as root, make a release in dist/, with its commit and tag: VERSION=0.3.0 (docs/development/releasing.md)
	@$(ON_KUBERNETES) VENV=$(VENV) scripts/release.sh $(VERSION)

.PHONY: conformance
conformance: setup ## run Kuma's conformance cases in the folder RAFTMESH_CONFORMANCE: [SUITE=name]
	$(BIN)/python -m pytest tests/conformance -s $(if $(SUITE),-k $(SUITE)) $(ARGS)

.PHONY: sim
sim: setup ## simulate clusters under random faults: SEEDS=n FIRST_SEED=k [JOBS=cores]
	$(BIN)/python -m chaos.sim --seeds $(SEEDS) --first-seed $(FIRST_SEED) --jobs $(JOBS) --stats
	$(BIN)/python -m chaos.zones --seeds $(LINK_SEEDS) --first-seed $(FIRST_SEED) $(LINK_ARGS)
	$(BIN)/python -m chaos.proxies --seeds $(PROXY_SEEDS) --first-seed $(FIRST_SEED)

.PHONY: soak
soak: setup ## simulate replicas, then proxies, for MINUTES=n each, with new seeds, or from FIRST_SEED=k on
	$(BIN)/python -m chaos.sim --minutes $(MINUTES) --jobs $(JOBS) --stats --first-seed $(SOAK_SEED)
	$(BIN)/python -m chaos.proxies --minutes $(PROXY_MINUTES) --jobs $(JOBS) --first-seed $(SOAK_SEED)

.PHONY: churn
churn: setup ## check that a replica's memory levels off while services come and go under new names
	$(BIN)/python -m chaos.proxies.churn $(ARGS)

.PHONY: agreement
agreement: setup ## compare inspection, configurations and peers in SEEDS=n random worlds, new ones or from FIRST_SEED=k on
	$(BIN)/python -m tests.agreement.check --seeds $(SEEDS) --first-seed $(SOAK_SEED) $(ARGS)

.PHONY: mutation-checks
mutation-checks: setup ## verify that the tests detect deliberately broken builds and servers
	$(BIN)/python -m chaos.mutation_checks

$(VENV)/.mutation: $(VENV)/.ready requirements/mutation.txt
	$(BIN)/pip install --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r requirements/mutation.txt
	@touch $@

.PHONY: mutation-testing
mutation-testing: $(VENV)/.mutation ## mutate the safety-critical modules, and list the mutants that no unit test detects: [ARGS="'cp.restore.*'"]
	$(BIN)/mutmut run $(ARGS)
	$(BIN)/mutmut results

.PHONY: renewal
renewal: setup ## run a mesh with tokens of one minute for ten lifetimes, under load and with restarts
	TOKEN_LIFETIME_S=60 TOKEN_LIFETIMES=10 $(BIN)/python -m pytest -s tests/integration/process/test_renewal.py

.PHONY: guards
guards: setup ## test guards and canaries under traffic: each kind of harm, two guards at once, both kinds of services
	RAFTMESH_ALL_GUARDS=1 $(BIN)/python -m pytest tests/integration/process/test_guards.py tests/integration/zones/test_guards.py $(ARGS)

.PHONY: hostile
hostile: setup ## attack real replicas with hostile proxies, zones and users: [ARGS="proxy --seed 7 --effort 5"]
	$(BIN)/python -m chaos.hostile $(or $(ARGS),--seed $$(date +%s))

.PHONY: largest
largest: setup ## serve the largest valid resources of every kind, in all shapes, within counted budgets
	ALL_SHAPES=1 $(BIN)/pytest tests/integration/isolation/test_largest.py $(ARGS)

.PHONY: outages
outages: setup ## cause outages of a live control plane under traffic: [ARGS="load-balancer-away --keep"]
	$(WITH_OPA) $(BIN)/python -m chaos.outages $(ARGS)

.PHONY: fault-matrix
fault-matrix: setup opa ## as root, cross outages with workloads, credentials and features: [ARGS="proxyless disk-is-full"]
	@$(call where_possible,$@,$(BIN)/python -m tests.fault_matrix $(ARGS))

.PHONY: generated-outages
generated-outages: setup ## as root, grade the diagnosis of outages drawn from a seed: [ARGS="--seed 7 network/"]
	$(BIN)/python -m tests.generated_outages $(ARGS)

.PHONY: guarded-changes
guarded-changes: setup ## as root, grade the verdicts on 20 harmful and 20 harmless changes: [ARGS="--seed 7 canary"]
	$(BIN)/python -m tests.guarded_changes $(ARGS)

.PHONY: noise
noise: setup ## as root, check that a healthy public site raises no error and no alert: [MINUTES=30] [ARGS="--seed 7"]
	$(BIN)/python -m tests.generated_outages --noise $(MINUTES) $(ARGS)

.PHONY: pairwise
pairwise: setup opa ## as root, test all triples of destination, identity and policy, then broken builds: [ARGS=--verbose]
	$(WITH_OPA) $(BIN)/python -m tests.pairwise --triples $(ARGS)
	$(BIN)/python -m tests.pairwise --broken-builds

.PHONY: chaos
chaos: setup ## inject faults into real replicas, as root: [FAULT="name ..."] [ARGS="--replicas 5"]
	$(BIN)/python -m chaos.processes $(FAULT:%=--fault %) $(ARGS)

# If the machine does not support a stage (exit status 2), print a message and continue, unless STRICT_CI is set:
# $(call where_possible,stage,command)
where_possible = status=0; $(2) || status=$$?; if [[ $$status = 2 && -z "$(STRICT_CI)" ]]; then \
	echo "*** $(1) IS SKIPPED: this machine does not support it, see the reason above ***"; exit 0; fi; exit $$status

.PHONY: test-chaos
test-chaos: setup
	@$(call where_possible,$@,$(BIN)/python -m chaos.processes --seconds 3 $(CHAOS_IN_TEST:%=--fault %))

# The scenarios mostly wait, so more of them than cores run at a time.
.PHONY: test-outages
test-outages: setup
	@$(call where_possible,$@,$(BIN)/python -m chaos.outages --quick --jobs 3)

.PHONY: test-diagnosis
test-diagnosis: setup ## as root, stage the catalogue of outages with the default intervals; each must be named within 45 s
	OUTAGES_IN_REAL_TIME=yes $(BIN)/python -m pytest $(CATALOGUE) -s $(ARGS)

.PHONY: test-pairwise test-some-pairwise
test-some-pairwise:
	@$(MAKE) --no-print-directory test-pairwise ARGS=--sample
test-pairwise: setup opa ## as root, test all pairs of features with real Envoys: [ARGS="--only policy=MeshRetry"]
	@$(call where_possible,$@,$(WITH_OPA) $(BIN)/python -m tests.pairwise $(ARGS))

.PHONY: applications test-some-applications
test-some-applications:
	@$(MAKE) --no-print-directory applications ARGS="--path transparent --path gateway"
applications: setup opa ## as root, compare real software with and without the mesh: [ARGS="websocket --path zones"]
	@$(call where_possible,$@,$(BIN)/python -m tests.applications $(ARGS))

# The programs of Kubernetes (docs/development/kubernetes-rig.md). If they cannot be installed, the tests are skipped.
KUBE_TOOLS ?= $(abspath .venv-kubernetes)
ON_KUBERNETES = export KUBE_TOOLS=$(KUBE_TOOLS); [ $$(id -u) != 0 ] || tests/support/kubernetes/cluster.sh tools /tmp;

.PHONY: require-programs
require-programs: setup opa ## as root, install OPA and Kubernetes, and fail if any program that the tests need is missing
	@$(ON_KUBERNETES) $(BIN)/python -m tests.support.programs

.PHONY: test-kubernetes
test-kubernetes: setup opa
	@$(ON_KUBERNETES) $(BIN)/python -m pytest tests/kubernetes -rs -n 2 --dist loadgroup -m 'not long' $(ARGS)

.PHONY: kubernetes
kubernetes: setup opa ## as root, run all tests on a real Kubernetes cluster, also the long ones: [ARGS="-k rolling"]
	@$(ON_KUBERNETES) $(BIN)/python -m pytest tests/kubernetes -rs $(ARGS)
	@$(ON_KUBERNETES) [ -n '$(ARGS)' ] || $(BIN)/python -m tests.pairwise --only other_zone=PODS --worlds 2

.PHONY: gateway-api
gateway-api: setup ## as root and with Go, run the Gateway API's conformance suite on a real cluster: [ARGS=--sidecars]
	@$(ON_KUBERNETES) $(BIN)/python -m tests.support.kubernetes.gateway_api_suite $(ARGS)

.PHONY: demo-kubernetes
demo-kubernetes: setup ## as root, follow the guides for Kubernetes on a real cluster, without a registry: [ARGS=--keep]
	@$(ON_KUBERNETES) $(BIN)/python -m tests.support.kubernetes.guides $(ARGS)

.PHONY: test-compose
test-compose: setup
	@$(call where_possible,$@,PYTHON=$(BIN)/python TOPOLOGY=mesh FAULT="$(COMPOSE_IN_TEST)" compose/test.sh)

.PHONY: test-overlay
test-overlay: setup ## test `raftmesh compose` on real Docker; installs Compose 2 from conda-forge if necessary
	@$(call where_possible,$@,PYTHON=$(BIN)/python compose/test-overlay.sh $(ARGS))

.PHONY: compose-test
compose-test: setup ## inject faults into replicas in containers: [FAULT="name ..."] [TOPOLOGY=cluster-5|mesh|zones|outages]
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
	$(if $(filter command line,$(origin MINUTES)),RAFTMESH_BENCH_MINUTES=$(MINUTES)) $(BIN)/python -m bench $(ARGS)

.PHONY: reference
reference: setup ## make docs/reference and the ADR index again, after a change of settings, kinds, commands or ADRs
	$(BIN)/python -m scripts.reference

$(VENV)-docs/.ready: requirements/docs.txt
	$(PYTHON) -m venv $(VENV)-docs
	$(VENV)-docs/bin/pip install --quiet --disable-pip-version-check --no-compile --require-hashes --no-deps -r $<
	@touch $@

.PHONY: docs
docs: $(VENV)-docs/.ready ## build the documentation site in build/site, failing on any broken link; or serve it: [ARGS=serve]
	NO_MKDOCS_2_WARNING=1 $(VENV)-docs/bin/mkdocs $(if $(filter serve,$(ARGS)),serve,build --strict)

.PHONY: bench
bench: setup opa ## run benchmarks: [NAME=peers] [PROXIES=300,1000] [SERVICES=100,1000] [MINUTES=n]; results are also saved in bench/results/
	$(if $(filter kubernetes,$(NAME)),@$(ON_KUBERNETES)) $(BENCH) $(NAME)

# The former build runs with the dependencies of this one.
.PHONY: bench-compare
bench-compare: setup ## print ratios to a former build: BASE=commit [NAME=peers|large|start|writes|failover|cluster|permissions|problems] [PROXIES=300]
	@git rev-parse --quiet --verify '$(BASE)^{commit}' >/dev/null || \
	    { echo "BASE: '$(BASE)' is not a commit; use for example BASE=main"; exit 2; }
	@base=$$(mktemp -d); trap 'rm -rf $$base' EXIT; git archive '$(BASE)' | tar -x -C $$base && \
	ln -s $(abspath $(VENV)) $$base/.venv && $(BENCH) --against $$base $(or $(NAME),peers)

.PHONY: clean
clean: ## delete everything that make created
	rm -rf $(VENV) $(VENV)-newest $(VENV)-docs .venv-compose .venv-kubernetes .venv-opa .venv-vault build dist *.egg-info .mypy_cache .ruff_cache .pytest_cache .hypothesis run bench/results
