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
//	wrote NAME              its node reports data in its anonymous volume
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
//	probe NAME fails|passes its readiness probe does
//	exit NAME               its task exits with code 0, which completes it
//	user-stop NAME, evict NAME
//	preempt TYPE…           enable preemption for these job types
//	other JOB NODE PRIORITY word…
//	                        an allocation of another job runs; see addOther
//	others-exit             the stopping allocations of other jobs exit
//	moves                   list what a rebalance would move
//	rebalance               start a rebalance; "plan due" continues it
//	maintain NODE [expired] its maintenance starts, or its stated time passes
//	return NODE             its maintenance ends, and what was displaced returns if it can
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

func (c *clusterSim) command(t *testing.T, text string) string {
	verb, rest, _ := strings.Cut(text, " ")
	words := strings.Fields(rest)
	switch verb {
	case "node":
		c.addNode(words)
	case "set":
		for _, word := range words[1:] {
			c.changeNode(words[0], func(n *cluster.Node) { setNode(n, word, c.now) })
		}
	case "job":
		c.setJob(rest)
	case "stop-job":
		next := *c.job
		next.Stop = true
		c.job = &next
	case "purge-job":
		c.job, c.claims = nil, nil
	case "run-job":
		next := *c.job
		next.Stop = false
		c.job = &next
	case "make":
		c.createVolume(words)
	case "share":
		c.sharedVolume(words)
	case "hold": // VOLUME NODE HOLDER, or without HOLDER to release it
		c.hold(words)
	case "wrote":
		c.noteAnonymousData(words[0])
	case "free":
		c.claims = nil
	case "again":
		eval := c.newEval()
		eval.CreateIndex = c.index + 1
		plan := c.plan(eval)
		return c.describe(&plan)
	case "scale":
		count, err := strconv.Atoi(words[1])
		if err != nil {
			t.Fatal(err)
		}
		c.scale(words[0], count)
		return c.planCommand(t, "")
	case "look":
		return describeDesired(DryRun(c.input(c.newEval())).Desired)
	case "plan":
		return c.planCommand(t, rest)
	case "agents":
		c.runAgents()
	case "report":
		status := map[string]cluster.ClientStatus{"running": cluster.ClientRunning, "complete": cluster.ClientComplete,
			"failed": cluster.ClientFailed, "lost": cluster.ClientLost}[words[1]]
		if words[1] == "ready" {
			c.ready(c.find(words[0]))
			return ""
		}
		health := map[string]cluster.HealthStatus{"healthy": cluster.HealthHealthy, "unhealthy": cluster.HealthUnhealthy}[strings.Join(words[2:], "")]
		c.report(c.find(words[0]), status, health)
	case "probe":
		c.index++
		c.edit(c.find(words[0]).ID, func(a *cluster.Allocation) {
			a.TaskStates = slices.Clone(a.TaskStates)
			a.TaskStates[0].NotReady = words[1] == "fails"
		})
	case "exit":
		a := c.find(words[0])
		c.report(a, cluster.ClientComplete, cluster.HealthUnknown)
		c.edit(a.ID, func(a *cluster.Allocation) {
			a.TaskStates = []cluster.TaskState{{Name: "main", State: cluster.TaskDead, StartedAt: 1, Events: []cluster.TaskEvent{{Type: cluster.EventTerminated}}}}
		})
	case "user-stop":
		c.index++
		c.edit(c.find(words[0]).ID, func(a *cluster.Allocation) { a.DesiredStatus, a.AllocModifyIndex = cluster.DesiredStop, c.index })
	case "evict":
		c.index++
		c.edit(c.find(words[0]).ID, func(a *cluster.Allocation) { a.DesiredStatus, a.AllocModifyIndex = cluster.DesiredEvict, c.index })
	case "preempt":
		c.allowPreemption(words...)
	case "other":
		c.addOther(words)
	case "others-exit":
		c.exitOthers()
	case "moves":
		return c.movesCommand()
	case "rebalance":
		eval := c.newEval()
		eval.TriggeredBy, eval.NodeModifyIndex = cluster.TriggerRebalance, c.index
		plan := c.plan(eval)
		return c.describe(&plan)
	case "watch":
		return c.watchCommand()
	case "promote", "pause", "resume", "fail":
		return c.steer(verb, words)
	case "go-back":
		c.autoRevert()
		return describeDeployment(c, c.deployment())
	case "drain":
		eval := Drain(c.input(nil))
		if eval == nil {
			return "nothing\n"
		}
		plan := c.plan(eval)
		return c.describe(&plan)
	case "maintain":
		c.maintain(words[0], len(words) == 1)
	case "return":
		return c.endMaintenance(words[0])
	case "new-leader":
		for id := range c.lastHeard {
			c.lastHeard[id] = c.now
		}
	case "advance":
		span, err := time.ParseDuration(rest)
		if err != nil {
			t.Fatal(err)
		}
		c.now = c.now.Add(span)
	case "show":
		return c.show()
	default:
		t.Fatalf("unknown command %q", verb)
	}
	return ""
}

// noteAnonymousData passes a replica's volume to its running allocation.
func (c *clusterSim) noteAnonymousData(name string) {
	for _, a := range c.allocs {
		if fmt.Sprintf("%s[%d]", a.TaskGroup, a.Index) != name || a.ClientStatus != cluster.ClientRunning {
			continue
		}
		n := c.nodes[slices.IndexFunc(c.nodes, func(n *cluster.Node) bool { return n.ID == a.NodeID })]
		n.AnonymousVolumes = []cluster.AnonymousVolume{{Namespace: a.Namespace(), JobID: a.JobID(), TaskGroup: a.TaskGroup, Index: a.Index, AllocID: a.ID}}
	}
}

func (c *clusterSim) movesCommand() string {
	moves, stays := Moves(c.input(nil))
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

func (c *clusterSim) planCommand(t *testing.T, which string) string {
	eval := c.newEval()
	for _, e := range c.evals {
		due := e.Status == cluster.EvalPending && e.WaitUntil <= c.now.UnixNano()
		if which == "blocked" && e.Status == cluster.EvalBlocked || which == "due" && due {
			eval = e
		}
		if which == "woken" && e.Status == cluster.EvalBlocked {
			woken := *e
			woken.Status = cluster.EvalPending
			eval = &woken
		}
	}
	plan := c.plan(eval)
	text := c.describe(&plan)
	if which == "blocked" || which == "woken" {
		text += "       and is " + plan.Eval.Status + "\n"
	}
	if again := Schedule(c.input(c.newEval())); !again.Empty() {
		t.Errorf("planned twice: the second plan is not empty:\n%sthe first was:\n%s", c.describe(&again), text)
	}
	return text
}

func (c *clusterSim) watchCommand() string {
	progress, plan := c.watch()
	text := ""
	if progress.Deployment != nil {
		text = describeDeployment(c, progress.Deployment)
		if progress.Stable {
			text += "stable\n"
		}
	}
	if progress.Eval != nil {
		text += c.describe(&plan)
	}
	if !progress.Wake.IsZero() {
		text += "wake   in " + progress.Wake.Sub(c.now).String() + "\n"
	}
	if text == "" {
		return "nothing\n"
	}
	return text
}
