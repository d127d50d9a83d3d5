// This file runs the rounds of the soak test, and reports violations.

package soak

import (
	"cmp"
	"context"
	"errors"
	"flag"
	"fmt"
	"maps"
	"math/rand/v2"
	"os"
	"os/exec"
	"regexp"
	"runtime"
	"slices"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/cluster/cluster/e2e/fleet"
	"github.com/cluster/cluster/e2e/lan"
)

var (
	seedFlag       = flag.Uint64("soak.seed", 1, "random seed; an odd one runs three servers, an even one a server and two clients")
	operationsFlag = flag.Int("soak.operations", 40, "the least number of operations")
	faultsFlag     = flag.Int("soak.faults", 4, "the number of faults")
	cutsFlag       = flag.Int("soak.cuts", -1, "the number of predicted power cuts between rounds; negative: a third of the faults")
	onlyFlag       = flag.String("soak.only", "", "choose only the operations and faults whose names match this regular expression")
	skipFlag       = flag.String("soak.skip", "^$", "leave out the operations and faults whose names match this regular expression")
	timeoutFlag    = flag.Duration("soak.timeout", 3*time.Minute, "how long a command may run, and an invariant may be violated after a round")
	treeFlag       = flag.String("soak.tree", "../..", "the work tree from which the product is built")
)

// isolatedEnv is set in the process that has its own namespaces.
const isolatedEnv = "CLUSTER_SOAK_ISOLATED"

// TestMain runs the tests in their own mount and PID namespaces. The process table then has
// only the cluster's processes, and nothing outlives the test.
func TestMain(m *testing.M) {
	flag.Parse()
	if !testing.Short() && os.Getenv(isolatedEnv) == "" && lan.Missing() == nil {
		const init = `mount -t tmpfs -o mode=755 tmpfs /run && "$@"; exit` // the shell stays, and reaps orphans
		unshare, err := exec.LookPath("unshare")
		if err == nil {
			args := []string{unshare, "--mount", "--pid", "--fork", "--mount-proc", "--kill-child", "sh", "-c", init, "sh"}
			err = syscall.Exec(unshare, append(args, os.Args...), append(os.Environ(), isolatedEnv+"=1"))
		}
		fmt.Fprintln(os.Stderr, "enter new namespaces:", err)
		os.Exit(1)
	}
	runtime.GOMAXPROCS(max(16, runtime.GOMAXPROCS(0))) // this process is the LAN's switch, and must not queue frames
	m.Run()
}

// soak is the state of one run: the cluster, and the model of what its user expects.
type soak struct {
	*testbed
	rng        *rand.Rand // only for the test's own goroutine
	only, skip *regexp.Regexp

	apps    []*app
	records *recordLog
	images  map[string]bool // the tags that `image build` has confirmed, and that no job uses

	destinations []string
	backups      []*savedBackup // until they expire
	wasDisturbed bool           // a fault or a disturbing operation has occurred
	overdueFrom  time.Time      // see checkNoProblems

	round      int
	lastFault  *fault       // the fault of this round, or nil
	lossy      map[int]bool // the rounds whose fault can have made the cluster repeat finished work
	faultDeck  []*fault     // the faults to come; each occurs once before any is repeated
	registered time.Time    // when the cron jobs were registered

	mu                 sync.Mutex
	counts             map[string]int // of operations and faults, by name
	operations, faults int
	cuts, inconclusive int // predicted power cuts; see cutAsPredicted
	reported           map[string]bool
}

func newSoak(t *testing.T, roles ...fleet.Role) *soak {
	return &soak{testbed: newTestbed(t, roles), rng: rand.New(rand.NewPCG(*seedFlag, 0)),
		only: regexp.MustCompile(*onlyFlag), skip: regexp.MustCompile(*skipFlag), apps: newApps(), records: newRecordLog(),
		images: map[string]bool{}, lossy: map[int]bool{}, counts: map[string]int{}, reported: map[string]bool{}}
}

// isSelected reports whether the flags allow an operation or a fault.
func (s *soak) isSelected(name string) bool {
	return s.only.MatchString(name) && !s.skip.MatchString(name)
}

// TestSoak is described in the package comment.
func TestSoak(t *testing.T) {
	others := fleet.Both
	if *seedFlag%2 == 0 {
		others = fleet.Client
	}
	s := newSoak(t, fleet.Both, others, others)
	defer s.printTotals()

	must(t, s.registerCronJobs())
	must(t, s.setUpBackups())
	for _, a := range s.apps {
		a.pending = a.deployNew
	}
	s.settle()
	stopWriter := s.startWriter()
	defer stopWriter()
	for s.operations < *operationsFlag || s.faults < *faultsFlag {
		s.runRound()
		s.settle()
		s.runPredictedCuts(min(progress(s.operations, *operationsFlag), progress(s.faults, *faultsFlag)))
	}
	s.runPredictedCuts(1)
	stopWriter()
	s.lastFault, s.overdueFrom = nil, time.Time{}
	s.verify(invariant{"no problems remain", (*soak).checkNoProblems})
	s.verify(invariant{"restic keeps no mirror of a deleted volume", (*soak).checkMirrors})
	s.journal.note("remove everything")
	s.removeEverything()
	s.verify(invariant{"no leftovers", (*soak).checkLeftovers})
	s.checkHistory()
}

// runRound runs the operations of all lanes concurrently, and possibly a fault meanwhile.
func (s *soak) runRound() {
	s.round++
	s.rng = rand.New(rand.NewPCG(*seedFlag, uint64(s.round))) // retries in earlier rounds must not change this one
	s.visitor.setRound(s.round)
	s.lastFault = nil
	if s.faults < *faultsFlag && s.faults**operationsFlag <= s.operations**faultsFlag {
		s.lastFault = s.drawFault()
	}
	s.journal.note("round %d, after %d operations and %d faults", s.round, s.operations, s.faults)

	// The shared operation is chosen first, because it decides whether the others may fail.
	shared := s.newStep()
	sharedOperation := shared.choose("")
	disturbed := s.lastFault != nil && !s.lastFault.waits || sharedOperation != nil && sharedOperation.disturbs
	var lanes sync.WaitGroup
	lanes.Go(func() { shared.perform(sharedOperation, s.lastFault != nil && !s.lastFault.waits) })
	for _, a := range s.apps {
		lane := s.newStep()
		lane.app = a
		lanes.Go(func() {
			for range 1 + lane.rng.IntN(2) {
				lane.perform(lane.choose(a.name), disturbed)
			}
		})
	}
	backups := s.newStep()
	lanes.Go(func() { backups.perform(backups.choose(backupLane), disturbed) })
	s.wasDisturbed = s.wasDisturbed || disturbed || s.lastFault != nil
	var err error
	if f := s.lastFault; f != nil {
		if f.waits {
			lanes.Wait()
		}
		err = s.inject(f)
	}
	lanes.Wait()
	if err != nil {
		s.fatal("fault "+s.lastFault.name, err)
	}
}

// settle does what the manual asks of a user after a failure, and then checks all invariants.
func (s *soak) settle() {
	s.verify(invariant{"all nodes are ready", (*soak).checkNodes})
	if err := s.finishPending(); err != nil {
		s.fatal("a repeated command succeeds", err)
	}
	for _, i := range invariants {
		s.verify(i)
	}
	s.checkHistory()
}

// finishPending repeats the last operation of each application, if that has not succeeded.
func (s *soak) finishPending() error {
	var lanes sync.WaitGroup
	errs := make([]error, len(s.apps))
	for i, a := range s.apps {
		if lane := s.newStep(); a.pending != nil {
			lanes.Go(func() { errs[i] = a.attempt(lane, a.pending) })
		}
	}
	lanes.Wait()
	return errors.Join(errs...)
}

// verify waits until an invariant holds. Otherwise it ends the test, because the model no longer
// describes the cluster.
func (s *soak) verify(i invariant) {
	started := time.Now()
	var last error
	err := s.await(i.name, func(ctx context.Context) error {
		err := i.check(s, ctx)
		last = cmp.Or(err, last)
		return err
	})
	if err != nil {
		s.fatal(i.name, err)
	}
	if waited := time.Since(started); waited > 2*time.Second {
		s.journal.note("waited %v until %s (last error: %v)", waited.Round(time.Second), i.name, last)
	}
}

// violation fails the test, and lets it continue. It reports each text once.
func (s *soak) violation(rule string, err error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	text := fmt.Sprintf("VIOLATION of %q: %v", rule, err)
	if !s.reported[text] {
		s.reported[text] = true
		s.journal.note("%s", text)
		s.t.Errorf("seed %d: %s\nThe latest commands and faults, by the second at which they ended:\n%s", *seedFlag, text, s.journal.tail(40))
	}
}

func (s *soak) fatal(rule string, err error) {
	problems, _ := s.newStep().cli("problems")
	s.violation(rule, fmt.Errorf("%w\n`cluster problems` prints:\n%s", err, problems))
	s.checkHistory()
	s.saveState()
	s.t.FailNow()
}

func (s *soak) count(name string, total *int) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.counts[name]++
	*total++
}

func (s *soak) printTotals() {
	var counts []string
	for _, name := range slices.Sorted(maps.Keys(s.counts)) {
		counts = append(counts, fmt.Sprintf("%s: %d", name, s.counts[name]))
	}
	s.t.Log(strings.Join(counts, ", "))
	s.t.Logf("seed %d: %d operations, %d faults and %.1f simulated days in %v, with %d records and %d batch runs", *seedFlag,
		s.operations, s.faults, float64(s.elapsed)/float64(day), s.journal.age().Round(time.Second), s.records.total(), len(s.visitor.batchRuns()))
	s.t.Logf("the prediction has held in %d power cuts; in %d others, batch work changed the choice of a node", s.cuts, s.inconclusive)
	if s.t.Failed() {
		var filters string
		flag.Visit(func(f *flag.Flag) {
			if f.Name == "soak.only" || f.Name == "soak.skip" || f.Name == "soak.cuts" {
				filters += fmt.Sprintf(" -%s='%s'", f.Name, f.Value)
			}
		})
		s.t.Logf("To repeat: make soak SEED=%d OPERATIONS=%d FAULTS=%d FLAGS=%q", *seedFlag, *operationsFlag, *faultsFlag, strings.TrimSpace(filters))
		s.t.Logf("All commands, their output and the agents' logs are in %s", s.outputDir)
	}
}
