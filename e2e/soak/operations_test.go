// This file has the table of operations: what a user does.

package soak

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"sync"
	"syscall"

	"github.com/cluster/cluster/server/api"
)

// operation is a few commands, and their effect on the model.
type operation struct {
	name   string
	apps   string          // the applications that it applies to, or backupLane; "" for the shared lane
	weight int             // how often it is chosen, relative to the others that are possible
	when   func(*app) bool // nil means always
	run    func(*step) error
	// disturbs is set if the commands of other lanes can rightly fail meanwhile.
	disturbs bool
}

const allApps = "shop pods site news"

var operations = []operation{
	{name: "deploy", apps: allApps, weight: 6, when: isDeployable, run: func(s *step) error { return s.app.deployNew(s) }},
	{name: "deploy unchanged", apps: "shop pods site", weight: 1, when: isRunning, run: deployUnchanged},
	{name: "roll back", apps: "shop site news", weight: 8, when: hasPrevious, run: rollBack},
	{name: "stop", apps: "shop site news", weight: 2, when: isRunning, run: stopApp},
	{name: "start", apps: "shop site news", weight: 12, when: isStopped, run: startApp},
	{name: "remove", apps: allApps, weight: 1, when: isRunning, run: func(s *step) error { return s.app.removeServices(s) }},
	{name: "compose restart", apps: "shop", weight: 1, when: isRunning, run: restartCompose},
	{name: "compose scale", apps: "shop", weight: 2, when: matchesFiles, run: scaleCompose},
	{name: "compose run", apps: "shop", weight: 2, when: matchesFiles, run: runOneOff},
	{name: "compose up twice", apps: "shop", weight: 1, run: deployTwice},
	{name: "kube apply twice", apps: "pods", weight: 1, run: deployTwice},
	{name: "kube apply until the Job completes", apps: "pods", weight: 2, run: interruptAfterJob},
	{name: "job scale", apps: "site", weight: 2, when: isRunning, run: scaleJob},
	{name: "var put", apps: "site", weight: 2, when: isRunning, run: changeVariable},

	{name: "volume move", weight: 3, run: moveVolume, disturbs: true},
	{name: "volume backup and restore", weight: 3, run: backUpAndRestore},
	{name: "node drain", weight: 2, run: drainNode, disturbs: true},
	{name: "crash loop", weight: 1, run: deployBroken("command: [/workload, crash]")},
	{name: "wrong port", weight: 1, run: deployBroken("command: [/workload, serve, broken]")},
	{name: "image build", weight: 2, run: buildUnusedImage},
	// By a shifted clock, the partial files of a running upload look abandoned.
	{name: "image prune", weight: 1, run: command("image prune -all"), disturbs: true},
	{name: "prune", weight: 1, run: pruneUnused, disturbs: true}, // it removes an image that is not yet in a job
	{name: "root key rotation", weight: 1, run: serverCommand("operator root keyring rotate")},
	{name: "gossip key rotation", weight: 1, run: serverCommand("operator gossip keyring rotate")},
	{name: "garbage collection", weight: 1, run: command("operator api -X PUT /v1/system/gc")},

	{name: "backup policy", apps: backupLane, weight: 2, run: setBackupPolicy},
	{name: "backup run", apps: backupLane, weight: 1, run: func(s *step) error { _, err := s.runBackup(); return err }},
	{name: "backup restore", apps: backupLane, weight: 2, run: restoreBackup},
	{name: "backup test", apps: backupLane, weight: 2, run: testBackup},
}

func isRunning(a *app) bool   { return a.pending == nil && a.state == running }
func isStopped(a *app) bool   { return a.pending == nil && a.state == stopped }
func hasPrevious(a *app) bool { return isRunning(a) && len(a.history) > 1 }

// matchesFiles is true directly after a deployment. After a rollback, the files are newer.
func matchesFiles(a *app) bool { return isRunning(a) && len(a.history) > 0 }

// isDeployable is false if a sync would leave services stopped, as it does those that a user has stopped.
func isDeployable(a *app) bool {
	return a.name != "news" || a.pending == nil && a.state != stopped
}

// choose returns a random operation that is possible in the lane, or nil if there is none.
func (s *step) choose(lane string) *operation {
	var possible []*operation
	for i := range operations {
		o := &operations[i]
		applies := slices.Contains(strings.Split(o.apps, " "), lane) && (o.when == nil || o.when(s.app))
		if applies && s.isSelected(o.name) {
			possible = append(possible, slices.Repeat([]*operation{o}, o.weight)...)
		}
	}
	if len(possible) == 0 {
		return nil
	}
	return pick(s.rng, possible...)
}

// perform runs an operation, if there is one, and sometimes interrupts it. Unless it is interrupted
// or disturbed, it must succeed.
func (s *step) perform(o *operation, disturbed bool) {
	if o == nil {
		return
	}
	s.count(o.name, &s.operations)
	if s.interrupt = nil; s.rng.IntN(6) == 0 {
		s.interrupt = randomInterruption(s.rng)
	}
	if err := o.run(s); err != nil && !disturbed && !errors.Is(err, errInterrupted) {
		s.violation("undisturbed commands succeed", err)
	}
}

func command(line string) func(*step) error {
	return func(s *step) error { return s.run("%s", line) }
}

// serverCommand is for the commands that a client's agent does not forward.
func serverCommand(line string) func(*step) error {
	return func(s *step) error {
		s.onServer = true
		defer func() { s.onServer = false }()
		return s.run("%s", line)
	}
}

func deployUnchanged(s *step) error {
	s.app.history = nil
	return s.app.attempt(s, s.app.deployCurrent)
}

func rollBack(s *step) error {
	a, previous := s.app, s.app.history[0]
	a.release, a.history = previous.release, nil
	return a.attempt(s, func(s *step) error { return a.rollBack(s, previous.revision, previous.release) })
}

// stopApp may have stopped a job although it has failed. Garbage collection can then delete a job from a
// job file before the retry.
func stopApp(s *step) error {
	a := s.app
	err := a.enter(s, stopped, a.stop)
	if err != nil && !a.staysStopped {
		a.pending = func(s *step) error { return ignoring(jobIsGone, s.run("%s", a.stop)) }
	}
	return err
}

// jobIsGone is the error about a stopped job from a job file that garbage collection has deleted.
const jobIsGone = "no match for that ID"

// startApp runs the file of a job that garbage collection has deleted, or deletes meanwhile.
func startApp(s *step) error {
	a := s.app
	if a.staysStopped {
		return a.enter(s, running, a.start)
	}
	err := a.enter(s, running, a.start)
	if err != nil && strings.Contains(err.Error(), jobIsGone) {
		return a.deployNew(s)
	}
	if err != nil {
		a.pending = a.deployCurrent
	}
	return err
}

// restartCompose is followed by `start` if it fails, because it may have stopped services.
func restartCompose(s *step) error {
	err := s.app.enter(s, running, compose+"restart")
	if err != nil {
		s.app.pending = command(s.app.start)
	}
	return err
}

func scaleCompose(s *step) error {
	a := s.app
	a.release.replicas = 1 + s.rng.IntN(3)
	return a.enter(s, running, fmt.Sprintf(compose+"scale -y web=%d", a.release.replicas))
}

func runOneOff(s *step) error {
	return s.run(compose + "run --rm --no-deps -T web /workload write /scratch text")
}

// deployTwice runs two deployments of a new release at once, of which one must wait for the other.
func deployTwice(s *step) error {
	a := s.app
	a.change(s)
	a.history = nil
	files, line := composeFiles, compose+"up --build -y"
	if a.name == "pods" {
		files, line = kubeFiles, "kube apply -p pods --prune -y -f pods"
	}
	if err := s.checkOut(a.name, a.release, files); err != nil {
		return err
	}
	return a.attempt(s, func(s *step) error {
		var errs [2]error
		var both sync.WaitGroup
		other := s.split()
		both.Go(func() { errs[0] = other.run("%s", line) })
		errs[1] = s.run("%s", line)
		both.Wait()
		return errors.Join(errs[:]...)
	})
}

// interruptAfterJob presses Ctrl-C when a new Job has completed, while the pods still start.
func interruptAfterJob(s *step) error {
	s.app.release.job++
	s.interrupt = &interruption{syscall.SIGINT, regexp.MustCompile(`job/seed completed`)}
	return s.app.deployNew(s)
}

func scaleJob(s *step) error {
	s.app.release.replicas = 1 + s.rng.IntN(3)
	return s.app.enter(s, running, fmt.Sprintf("job scale site %d", s.app.release.replicas))
}

func changeVariable(s *step) error {
	a := s.app
	a.release.secret++
	return a.attempt(s, func(s *step) error { return putSiteSecret(s, a.release) })
}

func drainNode(s *step) error {
	name := pick(s.rng, s.hosts...).Name
	err := s.run("node drain -enable -deadline 5s %s", name)
	return errors.Join(err, s.insist("node drain -disable %s", name))
}

// buildUnusedImage builds an image of which the cluster has only its stored copies.
func buildUnusedImage(s *step) error {
	tag := fmt.Sprintf("tool:%d", 1+s.rng.IntN(3))
	err := inOrder(
		func() error {
			return s.checkOut("tool", release{build: s.rng.Int()}, map[string]string{"Dockerfile": builtDockerfile})
		},
		func() error { return s.run("image build -t %s tool", tag) })
	if err == nil {
		s.images[tag] = true
	}
	return err
}

// pruneUnused may remove the images that no job uses. The other invariants show if it removes more.
// It must refuse what another lane has begun to use.
func pruneUnused(s *step) error {
	clear(s.images)
	output, err := s.cli("prune -yes")
	if refused := strings.Count(output, "cannot remove"); refused > 0 && refused == strings.Count(output, "come into use since") {
		return nil
	}
	return err
}

// deployBroken returns an operation that deploys a service which cannot serve its visitors, waits
// until that is a problem, and removes it.
func deployBroken(setting string) func(*step) error {
	file := "services:\n  web:\n    image: " + baseImage + "\n    restart: always\n    x-cluster: {host: broken.test, port: 8081}\n    " + setting + "\n"
	isListed := func(p api.Problem) bool { return p.JobID == "broken-web" }
	return func(s *step) error {
		s.interrupt = nil
		return inOrder(
			func() error { return s.writeFiles("broken", map[string]string{"compose.yaml": file}) },
			func() error { return s.insist("compose -f broken/compose.yaml up -d -y") },
			func() error {
				err := s.await("a problem", func(ctx context.Context) error {
					for _, h := range s.running() {
						_, _, _ = s.visitor.request(ctx, h, http.MethodGet, "broken", "/") // the ingress counts the failure
					}
					list, err := s.api().Problems(ctx, api.Query{})
					if err == nil && !slices.ContainsFunc(list.Problems, isListed) {
						err = fmt.Errorf("none is about the service with %q", setting)
					}
					return err
				})
				if err != nil {
					s.violation("a service that does not work is a problem", err)
				}
				return s.insist("compose -f broken/compose.yaml down -v -y")
			})
	}
}
