# shellcheck shell=bash disable=SC2154
# The stages of .ci/run, which sets $run, $cache and $selected. The function stage_NAME, with "_"
# for "-", runs a stage, and saves the results of its Go tests in the file $events.

stage_legend='TIER    ci: .ci/run and make test-all; all: make test-all; hosts: make test-hosts; every: always
        make test-all runs NAME-all instead of NAME
BUDGET  seconds on two cores with a warm cache
MODE    idle: at low priority, beside the next stage'
stage_table='STAGE             TIER   BUDGET  MODE  RUNS
setup             every      10  -     installation of missing packages and modules
build             every      15  -     make build bin/hello
test              ci        300  -     make test, as an ordinary user, without the result cache
race-build        ci        500  idle  compilation for the race stage
check             ci        300  idle  gofmt, vet and staticcheck
e2e               ci        600  -     make e2e, without the slow tests
soak              ci        180  -     make soak, with 40 operations and 4 faults
race              ci        780  -     make race on the packages with root tests or much concurrency, without the slow tests
external-project  ci         90  -     the checks of Compose, Git and Kubernetes projects in CLUSTER_RELEASE_CHECKS
external-names    all       180  idle  the checks of Go names and commands in CLUSTER_RELEASE_CHECKS
check-peers       all       240  idle  vet and staticcheck on the modules with third-party programs
workflows         all        10  idle  actionlint on the GitHub workflows
cross             all       300  idle  type checks for other platforms
install           all       120  idle  go install of the last commit
compose-convert   all        60  idle  conversion of the projects in CLUSTER_COMPOSE_CORPUS
kube-convert      all        60  idle  conversion of the applications in CLUSTER_KUBE_CORPUS
arbiter           all       600  idle  the exploration of the states of replicated volumes
e2e-all           all      2400  -     make e2e
race-all          all      1800  -     make race
conformance       all       300  -     the workload entries of the Kubernetes conformance list, on two nodes
external-data     all        60  -     the stored-data check in CLUSTER_RELEASE_CHECKS, for each release
corpus            all        60  -     the job files in CLUSTER_CORPUS, on a real agent
benchmarks        all        90  -     each benchmark, once
fuzz              all       400  -     each fuzz target, for one second
debian            hosts     420  -     the Debian package on a stock kernel with systemd and AppArmor
arm64             hosts     180  -     a container on an emulated arm64 kernel
cgroup-v2         hosts     120  -     driver tests on an emulated kernel with only cgroup v2
systemd           hosts     240  -     the installation guide and the package, on three hosts
ssh-setup         hosts     180  -     cluster init and cluster node add, on three hosts
release           hosts     600  -     make release, twice; install.sh, downloads and the rpm package, on three hosts
storage           hosts     780  -     faults of a replicated volume, on three hosts with DRBD
storage-usage     hosts     600  -     operations on replicated volumes; failovers of PostgreSQL and with Docker Engine
storage-shared    hosts     600  -     shared volumes on NFS and Samba: owners, moves, power cuts, partitions and outages
storage-backup    hosts     660  -     restic backups of busy databases on a replicated volume and on NFS
storage-upgrade   hosts     240  -     an upgrade from 0.4.0 with a replicated and a shared volume in use
reboot            hosts     600  -     cluster node reboot, on three hosts with replicated PostgreSQL and a virtual IP
storage-stock     hosts    1200  -     encryption, isolation and memory pressure of DRBD on a stock kernel'

# stage_column NAME N prints column N of the stage's row.
stage_column() { awk -v name="$1" -v n="$2" 'NR > 1 && $1 == name {print $n}' <<<"$stage_table"; }

# This user runs `make test`. It shares Go's caches with root, so that each package is compiled once.
user=cluster-ci
as_user() { HOME=$run/home setpriv --reuid $user --regid $user --clear-groups "$@"; }

stage_setup() {
	# shellcheck disable=SC2046
	.ci/setup $(for name in $selected; do stage_column "$name" 2; done | grep -vx every | sort -u)
	mkdir -p "$GOCACHE"
	go mod download
	record_existing
}

stage_build() {
	go build -o "$run/testreport" ./e2e/internal/cmd/testreport
	make -s build bin/hello
}

# stage_test uses copies of the work tree and the corpus, which the user may not be able to read.
stage_test() {
	id $user >/dev/null 2>&1 || useradd --system --user-group --shell /usr/sbin/nologin $user
	if ! as_user test -x "$(go env GOROOT)/bin/go"; then
		echo "user $user cannot run Go: install it outside a private home directory, for example in /usr/local/go"
		return 1
	fi
	mkdir -p "$run/home/tree"
	git ls-files -z --cached --others --exclude-standard | tar c --null --ignore-failed-read -T - | tar x -C "$run/home/tree"
	if [ -n "${CLUSTER_CORPUS:-}" ]; then
		cp -rL "$CLUSTER_CORPUS" "$run/home/corpus"
		CLUSTER_CORPUS=$run/home/corpus
	fi
	find "$run/home" "$GOCACHE" "$GOMODCACHE" ! -user $user -exec chown -h $user: {} +
	cd "$run/home/tree" || return
	as_user make -s test EVENTS="$events" FLAGS='-count=1 -shuffle=on'
}

# make_tests ARGUMENT... runs a make target whose tests need a Docker engine.
make_tests() {
	start_docker
	make -s "$@" EVENTS="$events"
}

stage_e2e() { CLUSTER_SKIP_SLOW=1 make_tests e2e; }
stage_e2e_all() { make_tests e2e; }
# A wrong port becomes a problem only after a minute, and TestMachines/route_refused covers it.
stage_soak() { make -s soak EVENTS="$events" SEED=9 OPERATIONS=40 FLAGS=-soak.skip=port; }

# These packages have tests that need root or other programs, which `make test` skips. A package that
# is missing here fails the run for those skips. The slowest come first.
root_packages=$(echo ./driver/docker ./agent ./agent/supervise ./server \
	./agent/{network,tunnel,volume,artifact,floating,archive,dns,bucket} ./driver/{image,rawexec,builtin,container} \
	./agent/internal/{builder,projectdriver,allocnet,apiserver,drivers,firewall,ingressctl,netdoctor,datadir,auditlog,storage/drbd,storage/restic,storage/autobackup} \
	./agent/work/internal/{allocfs,fsgroup,subpath} ./agent/supervise/internal/cgroup ./cmd/internal/commands/fmtcmd ./internal/files/{fstree,treecopy} ./internal/container/logdriver ./e2e/{lan,internal/vm})
# These have no root tests, but most of the product's concurrency.
race_packages="./agent/work ./agent/gossip ./server/state ./server/web $root_packages"

stage_race_build() { make -s race-build PACKAGES="$race_packages"; }
stage_race() { CLUSTER_SKIP_SLOW=1 make_tests race PACKAGES="$race_packages"; }
stage_race_all() { make_tests race; }

stage_check() { make -s check; }
stage_check_peers() { make -s check MODULES='e2e/acmeserver e2e/discovery'; }
stage_arbiter() { "$run/testreport" -events "$events" go test -vet=off -timeout 1h ./internal/storage/arbiter -faults 3; }
stage_conformance() { "$run/testreport" -events "$events" go test -count=1 -vet=off -timeout 30m ./e2e/conformance; }
stage_workflows() { make -s check-workflows; }
stage_cross() { make -s cross; }
stage_install() { .ci/install; }
stage_fuzz() { make -s fuzz SECONDS=1; }

stage_benchmarks() {
	local out packages
	start_docker
	packages=$(grep -rl --include='*_test.go' '^func Benchmark' . | xargs -n1 dirname | sort -u)
	# shellcheck disable=SC2086
	out=$(go test -vet=off -run '^$' -bench . -benchtime 1x -timeout 30m $packages 2>&1) || { echo "$out"; return 1; }
	grep '^ok' <<<"$out"
}

release_commits() { awk '/^[0-9]/ {print $2}' .ci/releases; }

stage_external_names() {
	needs_input CLUSTER_RELEASE_CHECKS
	"$CLUSTER_RELEASE_CHECKS/names"
	"$CLUSTER_RELEASE_CHECKS/commands" bin/cluster
}

stage_external_project() {
	needs_input CLUSTER_RELEASE_CHECKS
	"$CLUSTER_RELEASE_CHECKS/project" bin/cluster "$(.ci/released-binary 0.3.0)"
	"$CLUSTER_RELEASE_CHECKS/git-and-kube" bin/cluster "$(.ci/released-binary 0.4.0)"
}

# The check uses port 4646 and kills agents, so each gets its own network and PID namespaces. It
# mostly waits, so all run at once.
stage_external_data() {
	needs_input CLUSTER_RELEASE_CHECKS
	local commit
	for commit in $(release_commits); do # the check would build the release if this file were missing
		install -D "$(.ci/released-binary "$commit")" "$TMPDIR/released-$commit/cluster"
	done
	# shellcheck disable=SC2016
	release_commits | xargs -n 1 -P 3 unshare --net --pid --fork --mount-proc \
		sh -ec 'ip link set lo up; "$@"; exit' sh "$CLUSTER_RELEASE_CHECKS/data" bin/cluster
}

# stage_corpus submits the real job files with a stand-in image, in new Linux namespaces. Only the
# files in .ci/corpus-failures may fail: they need an unsupported feature or a GPU, or fail on Nomad too.
stage_corpus() {
	needs_input CLUSTER_CORPUS
	local least=237 out started unexpected
	out=$("$CLUSTER_CORPUS/really-runs" bin/cluster "$CLUSTER_CORPUS") || : # it fails for messages that it cannot classify
	started=$(sed -n 's/^\([0-9]*\) of [0-9]* real job files start$/\1/p' <<<"$out")
	unexpected=$(sed -n 's/^(.) \([^:]*\): .*/\1/p' <<<"$out" | grep -vxFf <(cut -f1 .ci/corpus-failures)) || :
	[ "${started:-0}" -lt $least ] || [ -n "$unexpected" ] || return 0
	echo "$out"
	echo "${started:-no} job files start, and at least $least must. Unexpected failures: ${unexpected:-none}"
	return 1
}

stage_compose_convert() {
	needs_input CLUSTER_COMPOSE_CORPUS
	"$CLUSTER_COMPOSE_CORPUS/../check" bin/cluster compose
}

stage_kube_convert() {
	needs_input CLUSTER_KUBE_CORPUS
	"$CLUSTER_KUBE_CORPUS/../check" bin/cluster kube
}

# boot_test PACKAGE TEST runs a test that boots a kernel.
boot_test() { "$run/testreport" -events "$events" go test -count=1 -vet=off -timeout 1h -run "^$2\$" "$1"; }

stage_debian() { boot_test ./e2e/hosts TestDebianHost; }
stage_arm64() { boot_test ./e2e/hosts TestARM64Host; }
stage_cgroup_v2() { boot_test ./e2e/emulated TestCgroupV2; }
stage_storage() { boot_test ./e2e/hosts 'TestStorage(Faults|Chaos)'; }
stage_storage_usage() { boot_test ./e2e/hosts 'TestStorage(Lifecycle|PostgreSQL|DockerEngine)'; }
stage_storage_shared() { boot_test ./e2e/hosts 'TestSharedVolume(Faults|Usage)'; }
stage_storage_backup() { boot_test ./e2e/hosts TestBackupUnderLoad; }
stage_storage_upgrade() { boot_test ./e2e/hosts TestStorageUpgrade; }
stage_reboot() { boot_test ./e2e/hosts TestRollingReboot; }
stage_storage_stock() { boot_test ./e2e/hosts TestStorageStockKernel; }
stage_systemd() { .ci/systemd; }
stage_ssh_setup() { .ci/ssh-setup; }
stage_release() { .ci/release-test; }
