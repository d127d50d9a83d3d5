package scheduler

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/storytest"
)

// TestScenarios runs the scenarios in testdata. A line that starts with "> " is a command, and the
// lines after it are the expected output.
//
//	node NAME key=value…    a node joins
//	set NAME key=value…     change a node: down, disconnected, ready, ineligible, eligible,
//	                        meta.KEY=…, impediment=… (_ for a space); drain=DURATION and
//	                        drain-all=… (0: no deadline, -1s: now) start a drain, and
//	                        drain-none ends it
//	drain                   schedule what the draining nodes need
//	job TYPE key=value… / GROUP key=value… / …
//	                        register a version of the job
//	make NAME NODE [STATE]  create a dynamic host volume
//	free                    delete the volume claims
//	stop-job, purge-job, run-job
//	plan                    schedule a new evaluation, and apply the plan
//	plan blocked|woken|due  the same for the blocked one, as is or made pending, or a due one
//	again                   resubmit the same version, and schedule it
//	scale GROUP COUNT       scale the group, and schedule the job
//	look                    count the changes of a dry run
//	agents                  the nodes act and report
//	report NAME STATUS [HEALTH]
//	                        the status "ready" is that of a prestaged allocation
//	exit NAME               its task exits with code 0, which completes it
//	user-stop NAME, evict NAME
//	preempt TYPE…           enable preemption for these job types
//	other JOB NODE PRIORITY word…
//	                        an allocation of another job runs; see addOther
//	others-exit             the stopping allocations of other jobs exit
//	moves                   list what a rebalance would move
//	rebalance               start a rebalance; "plan due" continues it
//	new-leader              restart the leader's timers for silent nodes
//	watch                   watch the deployment, and schedule its evaluation
//	promote GROUP…, pause, resume
//	go-back                 the leader rolls back a failed deployment, if it should
//	advance DURATION, show
func TestScenarios(t *testing.T) { storytest.Play(t, "testdata", play) }

// play runs the commands of a scenario, and returns it with their output.
func play(t *testing.T, text string) string {
	var out strings.Builder
	w := newClusterSim()
	answered := false
	for line := range strings.Lines(text) {
		line = strings.TrimSuffix(line, "\n")
		command, found := strings.CutPrefix(line, "> ")
		switch {
		case found:
			answered = true
			out.WriteString(line + "\n" + w.command(t, command))
		case line == "" || strings.HasPrefix(line, "#"):
			answered = false
			out.WriteString(line + "\n")
		case !answered:
			t.Fatalf("this line belongs to no command: %s", line)
		}
	}
	return out.String()
}

func (w *clusterSim) command(t *testing.T, text string) string {
	verb, rest, _ := strings.Cut(text, " ")
	words := strings.Fields(rest)
	switch verb {
	case "node":
		w.addNode(words)
	case "set":
		for _, word := range words[1:] {
			w.changeNode(words[0], func(n *cluster.Node) { setNode(n, word, w.now) })
		}
	case "job":
		w.setJob(rest)
	case "stop-job":
		next := *w.job
		next.Stop = true
		w.job = &next
	case "purge-job":
		w.job, w.claims = nil, nil
	case "run-job":
		next := *w.job
		next.Stop = false
		w.job = &next
	case "make":
		w.createVolume(words)
	case "hold": // VOLUME NODE HOLDER, or without HOLDER to release it
		w.hold(words)
	case "free":
		w.claims = nil
	case "again":
		eval := w.newEval()
		eval.CreateIndex = w.index + 1
		plan := w.plan(eval)
		return w.describe(&plan)
	case "scale":
		count, err := strconv.Atoi(words[1])
		if err != nil {
			t.Fatal(err)
		}
		w.scale(words[0], count)
		return w.planCommand(t, "")
	case "look":
		return describeDesired(DryRun(w.input(w.newEval())).Desired)
	case "plan":
		return w.planCommand(t, rest)
	case "agents":
		w.runAgents()
	case "report":
		status := map[string]cluster.ClientStatus{"running": cluster.ClientRunning, "complete": cluster.ClientComplete,
			"failed": cluster.ClientFailed, "lost": cluster.ClientLost}[words[1]]
		if words[1] == "ready" {
			w.ready(w.find(words[0]))
			return ""
		}
		health := map[string]cluster.HealthStatus{"healthy": cluster.HealthHealthy, "unhealthy": cluster.HealthUnhealthy}[strings.Join(words[2:], "")]
		w.report(w.find(words[0]), status, health)
	case "exit":
		a := w.find(words[0])
		w.report(a, cluster.ClientComplete, cluster.HealthUnknown)
		w.edit(a.ID, func(a *cluster.Allocation) {
			a.TaskStates = []cluster.TaskState{{Name: "main", State: cluster.TaskDead, StartedAt: 1, Events: []cluster.TaskEvent{{Type: cluster.EventTerminated}}}}
		})
	case "user-stop":
		w.index++
		w.edit(w.find(words[0]).ID, func(a *cluster.Allocation) { a.DesiredStatus, a.AllocModifyIndex = cluster.DesiredStop, w.index })
	case "evict":
		w.index++
		w.edit(w.find(words[0]).ID, func(a *cluster.Allocation) { a.DesiredStatus, a.AllocModifyIndex = cluster.DesiredEvict, w.index })
	case "preempt":
		w.allowPreemption(words...)
	case "other":
		w.addOther(words)
	case "others-exit":
		w.exitOthers()
	case "moves":
		return w.movesCommand()
	case "rebalance":
		eval := w.newEval()
		eval.TriggeredBy, eval.NodeModifyIndex = cluster.TriggerRebalance, w.index
		plan := w.plan(eval)
		return w.describe(&plan)
	case "watch":
		return w.watchCommand()
	case "promote", "pause", "resume", "fail":
		return w.steer(verb, words)
	case "go-back":
		w.autoRevert()
		return describeDeployment(w, w.deployment())
	case "drain":
		eval := Drain(w.input(nil))
		if eval == nil {
			return "nothing\n"
		}
		plan := w.plan(eval)
		return w.describe(&plan)
	case "new-leader":
		for id := range w.lastHeard {
			w.lastHeard[id] = w.now
		}
	case "advance":
		span, err := time.ParseDuration(rest)
		if err != nil {
			t.Fatal(err)
		}
		w.now = w.now.Add(span)
	case "show":
		return w.show()
	default:
		t.Fatalf("unknown command %q", verb)
	}
	return ""
}

func (w *clusterSim) movesCommand() string {
	moves, stays := Moves(w.input(nil))
	text := ""
	for _, m := range moves {
		text += fmt.Sprintf("%s from %s to %s: %s\n", m.Name, m.From, m.To, m.Why)
	}
	for _, name := range slices.Sorted(maps.Keys(stays)) {
		text += fmt.Sprintf("%s stays: %s\n", name, stays[name])
	}
	if text == "" {
		return "nothing\n"
	}
	return text
}

func setNode(n *cluster.Node, word string, now time.Time) {
	key, value, _ := strings.Cut(word, "=")
	switch key {
	case "drain", "drain-all":
		span, err := time.ParseDuration(value)
		if err != nil {
			panic(err)
		}
		n.DrainStrategy = &cluster.DrainStrategy{StartedAt: now, ForceDeadline: now.Add(max(span, 0)),
			DrainSpec: cluster.DrainSpec{Deadline: span, IgnoreSystemJobs: key == "drain"}}
		n.SchedulingEligibility = cluster.NodeIneligible
	case "drain-none":
		n.DrainStrategy = nil
	case "down", "ready", "disconnected":
		n.Status = key
	case "ineligible", "eligible":
		n.SchedulingEligibility = key
	case "impediment":
		n.Impediment = strings.ReplaceAll(value, "_", " ")
	default:
		n.Meta[strings.TrimPrefix(key, "meta.")] = value
	}
}

func (w *clusterSim) planCommand(t *testing.T, which string) string {
	eval := w.newEval()
	for _, e := range w.evals {
		due := e.Status == cluster.EvalPending && e.WaitUntil <= w.now.UnixNano()
		if which == "blocked" && e.Status == cluster.EvalBlocked || which == "due" && due {
			eval = e
		}
		if which == "woken" && e.Status == cluster.EvalBlocked {
			woken := *e
			woken.Status = cluster.EvalPending
			eval = &woken
		}
	}
	plan := w.plan(eval)
	text := w.describe(&plan)
	if which == "blocked" || which == "woken" {
		text += "       and is " + plan.Eval.Status + "\n"
	}
	if again := Schedule(w.input(w.newEval())); !again.Empty() {
		t.Errorf("planned twice: the second plan is not empty:\n%sthe first was:\n%s", w.describe(&again), text)
	}
	return text
}

func (w *clusterSim) watchCommand() string {
	progress, plan := w.watch()
	text := ""
	if progress.Deployment != nil {
		text = describeDeployment(w, progress.Deployment)
		if progress.Stable {
			text += "stable\n"
		}
	}
	if progress.Eval != nil {
		text += w.describe(&plan)
	}
	if !progress.Wake.IsZero() {
		text += "wake   in " + progress.Wake.Sub(w.now).String() + "\n"
	}
	if text == "" {
		return "nothing\n"
	}
	return text
}
