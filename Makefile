# raftctl. `make help` lists the targets.
SHELL := /bin/bash
.DELETE_ON_ERROR:
.NOTPARALLEL:
.DEFAULT_GOAL := help

# programs are started hundreds of times: each must not compile raftctl anew
unexport PYTHONDONTWRITEBYTECODE
PYTHON ?= python3
VENV := .venv
BIN := $(VENV)/bin
READY := $(VENV)/.ready
CHECKED := raftctl tests docs packages

.PHONY: help demo test shards shard test-all machines coverage lint types unit search quick journeys core integration durations server older long simulate mutants wiring \
  bench bench-raft bench-hogs chaos chaos-admin chaos-planted docs reference pictures lock packages release add-release clean

help: ## list the targets
	@awk -F ':.*## ' '/^[a-z0-9-]+:.*## / {printf "  make %-13s %s\n", $$1, $$2}' $(MAKEFILE_LIST)

INSTALL := $(BIN)/python -m pip install --quiet --disable-pip-version-check --no-deps
INSTALL_LOCKED := $(INSTALL) --require-hashes --requirement

$(READY): pyproject.toml requirements/dev.txt
	@$(PYTHON) -c 'import sys; sys.exit(sys.version_info < (3, 15))' \
	  || { echo "raftctl needs Python 3.15 or newer: set PYTHON=/path/to/python3.15" >&2; exit 1; }
	@test -x $(BIN)/python || $(PYTHON) -m venv $(VENV) \
	  || { rm -rf $(VENV); echo "no virtual environment could be made: apt-get install python3-venv" >&2; exit 1; }
	$(INSTALL_LOCKED) requirements/dev.txt
	$(INSTALL) --no-build-isolation --editable .
	@touch $@

# MYSQL=8.4 runs any target on this version, from conda-forge
MYSQL ?=
ifneq ($(MYSQL),)
SERVER := $(CURDIR)/build/mysql-$(MYSQL)
export PATH := $(SERVER)/bin:$(PATH)
export RAFTCTL_TEST_MYSQL := $(MYSQL)
$(READY): | server
server: $(SERVER)/bin/mysqld
$(SERVER)/bin/mysqld:
	@command -v micromamba >/dev/null \
	  || { echo "MYSQL=$(MYSQL) needs micromamba; without it, put that mysqld on the PATH and leave MYSQL out" >&2; exit 1; }
	micromamba create --yes --quiet --prefix $(SERVER) --override-channels --channel conda-forge \
	  mysql-server=$(MYSQL) mysql-client=$(MYSQL)
endif

demo: $(READY) ## a cluster on this machine that survives its primary
	$(BIN)/raftctl sandbox demo

test: lint types unit quick ## less than 10 minutes: lint, types, fast tests, some on real MySQL and real clusters

SHARDS := $(BIN)/python -m tests.shards
shards: $(READY) ## list the shards, which together have every test and every mutant, with their last results
	@$(SHARDS) show

shard: $(READY) ## run the shard N, and record its result and its coverage; as root, and it installs what it needs
	@[[ " $$($(SHARDS) numbers | tr '[,]' ' ') " == *" $(or $(N),none) "* ]] \
	  || { echo 'name a shard, as in `make shard N=1`; `make shards` lists them' >&2; exit 1; }
	.ci/shard $(BIN)/python $(N)

test-all: $(READY) ## run the shards that have not passed on this code; as `make shard`
	@pending=$$($(SHARDS) pending) && { [ -z "$$pending" ] || .ci/shard $(BIN)/python $$pending; }
	@$(SHARDS) show

machines: $(READY) ## run the shards with a virtual machine: Linux 6.1, AppArmor, SELinux; as `make shard`
	.ci/shard $(BIN)/python $$($(SHARDS) machines)

coverage: $(READY) ## the lines of raftctl that the shards' last runs did not execute
	@$(SHARDS) coverage

older: ## fetch MySQL 8.0 and 8.4, Python 3.6, glibc 2.17, rclone, Consul and an S3 server with micromamba; without them, some tests are skipped
ifneq ($(shell command -v micromamba),)
	$(MAKE) --silent server MYSQL=8.0
	$(MAKE) --silent server MYSQL=8.4
	test -x build/python-3.6/bin/python \
	  || micromamba create --yes --quiet --prefix $(CURDIR)/build/python-3.6 --override-channels --channel conda-forge python=3.6
	test -x build/seaweedfs/bin/weed \
	  || micromamba create --yes --quiet --prefix $(CURDIR)/build/seaweedfs --override-channels --channel conda-forge seaweedfs=4.18
	test -x build/rclone/bin/rclone \
	  || micromamba create --yes --quiet --prefix $(CURDIR)/build/rclone --override-channels --channel conda-forge rclone
	test -x build/consul/bin/consul \
	  || micromamba create --yes --quiet --prefix $(CURDIR)/build/consul --override-channels --channel conda-forge consul
	test -d build/glibc-2.17/conda-meta \
	  || micromamba create --yes --quiet --prefix $(CURDIR)/build/glibc-2.17 --override-channels --channel conda-forge sysroot_linux-64=2.17
	test -d build/glibc-2.17-aarch64/conda-meta \
	  || micromamba create --yes --quiet --prefix $(CURDIR)/build/glibc-2.17-aarch64 --override-channels --channel conda-forge sysroot_linux-aarch64=2.17
endif

lint: $(READY) ## style and common mistakes
	$(BIN)/ruff check $(CHECKED)
	$(BIN)/ruff format --check $(CHECKED)

types: $(READY) ## strict types
	$(BIN)/mypy

FAST := tests/unit tests/scenarios tests/simulation tests/compatibility
unit: $(READY) ## fast tests without MySQL: logic, scenarios, simulation, compatibility with earlier releases
	@# Some tests only wait, so two cores have time for three workers.
	$(BIN)/pytest $(FAST) -m 'fast and not search and not long' -n 3 --dist worksteal -q

search: $(READY) ## the simulations that compute for long
	$(BIN)/pytest $(FAST) -m 'search and not long' -n 2 --dist worksteal -q

# Each worker has one cluster at a time. The longest files come first, by tests/durations.tsv.
REAL := tests/journeys tests/containers tests/chaos tests/e2e tests/compatibility tests/integration
WORKERS ?= 2
ON_CLUSTERS = $(BIN)/pytest $(REAL) -q -n $(WORKERS) --dist loadgroup --no-loadscope-reorder --durations 5
# A test on a cluster waits for most of its time, so two cores have room for four. That needs 16 GB of memory.
integration: WORKERS = 4

quick: $(READY) ## the tests on real MySQL and real clusters that belong to `make test`; no root, no Docker. MYSQL=8.4: on this version
	$(ON_CLUSTERS) -m quick

STAGE ?=
journeys: $(READY) ## the life of a cluster of each engine; as root, with a VIP. STAGE='restore[group]': only this
	$(BIN)/pytest tests/journeys -v -n $(WORKERS) --dist loadgroup -k '$(STAGE)'

core: $(READY) ## the journeys; failovers of both engines; bootstrap on container hosts; needs root and a Docker engine
	$(ON_CLUSTERS) -m core

integration: $(READY) ## `make core`, and all other tests on real MySQL, processes and networks; needs root and a Docker engine
	$(ON_CLUSTERS) -m 'not fast and not quick and not long'

durations: $(READY) ## write the times of the last test runs to tests/durations.tsv, and list the longest files
	$(BIN)/python -m tests.support.durations

long: $(READY) ## what the tests above leave out because it takes long; needs root and a Docker engine
	$(BIN)/pytest tests -m long -v

SEEDS ?= 10000
simulate: $(READY) ## SEEDS lives of simulated Raft groups and clusters; every interleaving of a few steps
	$(BIN)/python -m tests.simulation --seeds 0:$(SEEDS)
	RAFTCTL_MODEL_DEPTH=8 $(BIN)/pytest tests/simulation/test_exhaustive_model.py -k no_interleaving -n auto -q --timeout 0
	RAFTCTL_MODEL_SEEDS=0-$(SEEDS) $(BIN)/pytest tests/simulation -k 'no_seed_breaks_a_rule or every_life' -n auto -q \
	  --timeout 0

mutants: $(READY) ## break every rule of Raft and of the decisions once, and see who notices
	$(BIN)/pytest tests/mutants -n auto -v
	$(BIN)/pytest tests/simulation -k broken_rule -n auto -v

wiring: $(READY) ## remove each call from the controller's loops in turn, and list those that no test misses; ARGS=--help
	$(BIN)/python -m tests.mutants.wiring $(ARGS)

ROUNDS ?= 5
PART ?=
ARGS ?=
bench: $(READY) ## throughput and failover beside MySQL alone, in ROUNDS rounds; PART: only these; ARGS=--help; as root
	$(BIN)/python -m tests.bench --rounds $(ROUNDS) $(if $(PART),--part $(PART)) $(ARGS)

bench-raft: $(READY) ## our Raft beside etcd and PySyncObj, in ROUNDS interleaved rounds
	$(BIN)/python -m tests.bench.raft.raft_against_peers --rounds $(ROUNDS)

MINUTES ?= 10
bench-hogs: $(READY) ## our Raft for MINUTES beside four programs that only compute: no needless election
	$(BIN)/python -m tests.bench.raft.raft_under_hogs --minutes $(MINUTES)

SEED ?=
NODES ?= 3
WITNESSES ?= 0
ENGINE ?= semi-sync
DBA ?= all
POWER_CUTS ?= no
VIP ?= no
BACKUPS ?= no
ACKNOWLEDGE_FROM ?=
ZONES ?=
SHAPE ?= empty
chaos: $(READY) ## break a cluster at random for MINUTES, from SEED; as root. POWER_CUTS=yes: hosts lose unsynced data, and a disk unless KEEP_DISKS=yes; VIP=yes: with a VIP; BACKUPS=yes: with restores; ZONES=a,b,c: zones are lost; SHAPE=production: large and busy
	$(BIN)/python -m tests.chaos --minutes $(MINUTES) --nodes $(NODES) --witnesses $(WITNESSES) --set engine=$(ENGINE) \
	  --shape $(SHAPE) --dba $(DBA) $(if $(SEED),--seed $(SEED)) $(if $(filter-out no 0,$(POWER_CUTS)),--power-cuts) \
	  $(if $(filter-out no 0,$(KEEP_DISKS)),--keep-disks) $(if $(filter-out no 0,$(BACKUPS)),--backups) $(if $(ZONES),--zones $(ZONES)) \
	  $(if $(filter-out no 0,$(VIP)),--vip) $(if $(ACKNOWLEDGE_FROM),--set acknowledge_from=$(ACKNOWLEDGE_FROM))

chaos-admin: $(READY) ## for MINUTES, from SEED: an administrator's action, then a failure of the primary; as root. ARGS=--no-failures: ordinary tasks only; ARGS=--observe: is `status` true under faults; ARGS=--overlap: commands that overlap; ARGS=--help
	$(BIN)/python -m tests.chaos.administrator --minutes $(MINUTES) --engine $(ENGINE) $(if $(SEED),--seed $(SEED)) $(ARGS)

chaos-planted: $(READY) ## for MINUTES, from SEED: plant rows and marks, draw commands and faults, and find every row and no mark; as root. ENGINE=group; ARGS=--help
	$(BIN)/python -m tests.chaos.planted --minutes $(MINUTES) --engine $(ENGINE) $(if $(SEED),--seed $(SEED)) $(ARGS)

pictures: $(READY) ## record the pictures of the documentation again; needs Chromium
	$(BIN)/python docs/pictures/draw.py
	$(BIN)/python -m docs.pictures.web

$(VENV)/.docs $(VENV)/.release: $(VENV)/.%: requirements/%.txt $(READY)
	$(INSTALL_LOCKED) $<
	@touch $@

docs: $(VENV)/.docs ## build the documentation site in build/docs; fails for a link that leads nowhere
	$(BIN)/sphinx-build --quiet --fail-on-warning --keep-going -c docs . build/docs

reference: $(READY) ## write the reference pages of the documentation anew from the code
	$(BIN)/python -m docs.reference.generate

UPGRADE ?= --upgrade
COMPILE = $(BIN)/uv pip compile --quiet $(UPGRADE) --universal --python-version 3.15 --generate-hashes --no-annotate \
  --no-emit-index-url --custom-compile-command "make lock"
lock: $(VENV)/.release ## choose the newest libraries, tools and Python for the packages, and write their hashes down; needs micromamba
	$(COMPILE) pyproject.toml --extra dev --output-file requirements/dev.txt
	$(COMPILE) pyproject.toml --extra docs --constraints requirements/dev.txt --output-file requirements/docs.txt
	$(COMPILE) --group release --constraints requirements/dev.txt --output-file requirements/release.txt
	$(COMPILE) pyproject.toml --output-file raftctl/bootstrap/install/libraries.txt
	$(if $(UPGRADE),$(BIN)/python -m packages --lock)

packages: $(READY) ## a .deb, an .rpm and a tarball with their own Python, in dist/; needs micromamba, binutils, dpkg and rpm. ARGS='--machine arm64', ARGS=--help
	$(BIN)/python -m packages $(ARGS)

release: $(VENV)/.release ## check version, changelog and tag; build the packages for x86_64 and arm64 in dist/, and try those that run here
	.ci/release $(BIN)/python

add-release: $(READY) ## record the release COMMIT for the compatibility tests; starts a sandbox of it
	$(BIN)/python -m tests.compatibility.record $(COMMIT)

clean: ## remove the virtual environment and build files
	rm -rf $(VENV) build dist *.egg-info .pytest_cache .mypy_cache .ruff_cache .hypothesis
