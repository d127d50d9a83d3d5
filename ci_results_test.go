package cluster_test

import (
	"os"
	"os/exec"
	"regexp"
	"testing"
)

// resultsSetup makes a repository with one commit, and does for .ci/results.sh what .ci/run does.
const resultsSetup = `
export GIT_CONFIG_GLOBAL=/dev/null GIT_CONFIG_NOSYSTEM=1
cache=$PWD/cache run=$PWD/run selected='e2e storage'
stage_table=$'STAGE TIER\ne2e ci\nstorage hosts'
new_commit() { git -c user.name=test -c user.email=test@example.com commit -q --allow-empty -m "$1"; }
start_run() { eval "$script"; open_results; }
finish() { echo "output of $1" >"$run/$1.log"; record_result "$@"; }
mkdir run && git init -q repository && cd repository && new_commit first && start_run
`

func TestStageResultsBelongToACommit(t *testing.T) {
	script, err := os.ReadFile(".ci/results.sh")
	if err != nil {
		t.Fatal(err)
	}
	for name, c := range map[string]struct {
		steps, want string
		passed      bool
	}{
		"all passed":           {"finish e2e ok; finish storage ok; start_run", `e2e +ci +\S+Z +ok`, true},
		"one is missing":       {"finish e2e ok", `storage +hosts +not run`, false},
		"missing input":        {"finish e2e ok; finish storage 'skipped: no corpus'", `skipped: no corpus`, false},
		"failure after a pass": {"finish e2e ok; finish storage ok; finish storage FAILED", `Z +FAILED`, false},
		"pass after a failure": {
			"finish e2e ok; finish storage FAILED; finish storage ok; cat $results/storage-*.log",
			`(?s)output of storage.*ok, after 1 failed`, true,
		},
		"another commit":      {"finish storage ok; new_commit second; start_run", `storage +hosts +not run`, false},
		"uncommitted change":  {"finish storage ok; touch file; start_run", `so it has no results`, false},
		"change during a run": {"touch file; finish storage ok; rm file", `storage +hosts +not run`, false},
		"commit during a run": {"new_commit second; finish storage ok", `storage +hosts +not run`, false},
		"revoked":             {"finish storage ok; revoke_results skips", `storage .*FAILED: skips`, false},
		"revoked after reuse": {"finish storage ok; rm $run/*; revoke_results skips", `storage .*FAILED: skips`, false},
		"part of another":     {"finish e2e-all ok; finish storage ok", `e2e +ci +ok, as part of e2e-all`, true},
		"old commits": {
			"for i in $(seq 12); do new_commit $i; start_run; done; ls $cache/results | wc -l", `^\s*10\n`, false,
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cmd := exec.Command("bash", "-euc", resultsSetup+c.steps+"\nprint_status")
			cmd.Dir, cmd.Env = t.TempDir(), append(os.Environ(), "script="+string(script))
			out, err := cmd.CombinedOutput()
			if (err == nil) != c.passed || !regexp.MustCompile(c.want).Match(out) {
				t.Errorf("the status ended with %v, want success = %v and %q in:\n%s", err, c.passed, c.want, out)
			}
		})
	}
}
