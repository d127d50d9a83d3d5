package cluster

import (
	"fmt"
	"os"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster/storytest"
)

// TestDiagnosis runs the scenarios in testdata/why. A line that starts with "> " is a fact or the
// command "why", and the lines after that command are the expected output.
//
//	job TYPE key=value…          a version of job "web", with group "web" and task "app":
//	                             count, version, stable=VERSION, check, to=PORT, every=CRON,
//	                             datacenter, pool, where=TARGET=VALUE, memory, namespace, stop,
//	                             unreplaced, prestart, probes
//	node NAME [STATUS|closed|draining]
//	alloc NAME NODE STATUS key…  an allocation such as web[0]: healthy, unhealthy, passing, stop,
//	                             canary, version=N, purged (of an earlier job with that name),
//	                             ago=TIME, replaces=NODE, deployed, again=TIME, evicted[=JOB], surge
//	task KEY=VALUE…              the last allocation's task: running, pending, dead, failed,
//	                             restarts=N, starting, unready
//	event TYPE AGO [MESSAGE]     of that task; Terminated takes exit=N or oom, others oom MESSAGE
//	eval STATUS GROUP [AGO] key… a placement failure: memory=REQUESTED/FREE, port=TEXT,
//	                             reason=TEXT[; TEXT], datacenter=EMPTY, pool=EMPTY
//	deployment STATUS key…       version=N, canaries=HEALTHY/DESIRED, then its description
//	scaled FROM TO AGO MESSAGE
//	unscaled AGO MESSAGE         an autoscaling error
//	volume NAME NODE key…        used by the group: backup=AGO, claimed, and the backup's
//	                             writer as by=NODE or host=HOSTNAME
//	image NAME NODE…             a pushed image that the task uses, and the nodes that store it
//	why
func TestDiagnosis(t *testing.T) {
	storytest.Play(t, "testdata/why", func(t *testing.T, text string) string {
		var out strings.Builder
		w := newDiagnosisScenario()
		for line := range strings.Lines(text) {
			command, found := strings.CutPrefix(line, "> ")
			switch {
			case strings.TrimSpace(line) == "":
				w = newDiagnosisScenario()
				out.WriteString("\n")
			case found:
				out.WriteString(line + w.do(t, strings.TrimSpace(command)))
			case strings.HasPrefix(line, "#"):
				out.WriteString(line)
			}
		}
		return out.String()
	})
}

// Programs rely on the codes, so the manual must list each.
func TestCausesAreDocumented(t *testing.T) {
	page, err := os.ReadFile("../docs/operations/troubleshooting.md")
	if err != nil {
		t.Fatal(err)
	}
	for _, c := range causeSummaries {
		if !strings.Contains(string(page), "`"+string(c.code)+"`") {
			t.Errorf("docs/operations/troubleshooting.md does not document %s", c.code)
		}
	}
}

// BenchmarkWhy diagnoses 5,000 allocations on 1,000 nodes, half of which cannot be placed.
func BenchmarkWhy(b *testing.B) {
	s := newDiagnosisScenario()
	s.job([]string{"service", "count=5000", "check"})
	for i := range 1000 {
		s.Nodes = append(s.Nodes, &Node{ID: ID{1, byte(i >> 8), byte(i)}, Name: fmt.Sprint("n", i), Datacenter: DefaultDatacenter, NodePool: DefaultNodePool, Status: NodeStatusReady})
	}
	for i := range 2500 {
		a := &Allocation{ID: ID{2, byte(i >> 8), byte(i)}, Job: s.Job, TaskGroup: "web", Index: int32(i), NodeID: s.Nodes[i%1000].ID, ClientStatus: ClientRunning, Passing: 1, CreateIndex: 2}
		s.Allocs = append(s.Allocs, a)
	}
	s.eval("blocked web memory=4096/812")
	for b.Loop() {
		s.nodes, s.allocs, s.unplacedCauses = nil, nil, nil
		if d := s.Diagnose(); d.Running != 2500 || d.Code != CauseNoRoom {
			b.Fatal(d.Text)
		}
	}
}

// diagnosisScenario is a cluster with one job, built up fact by fact.
type diagnosisScenario struct {
	DiagnosisInput
	lastID byte
}

func newDiagnosisScenario() *diagnosisScenario {
	return &diagnosisScenario{DiagnosisInput: DiagnosisInput{Now: time.Date(2026, 3, 1, 12, 0, 0, 0, time.UTC), Summary: &JobSummary{}}}
}

func (s *diagnosisScenario) id(kind byte) ID { s.lastID++; return ID{kind, s.lastID, 6: 0x40, 8: 0x80} }

func (s *diagnosisScenario) ago(text string) int64 {
	span, err := time.ParseDuration(text)
	if err != nil {
		panic(err)
	}
	return s.Now.Add(-span).UnixNano()
}

func (s *diagnosisScenario) do(t *testing.T, text string) string {
	verb, rest, _ := strings.Cut(text, " ")
	parts := strings.Fields(rest)
	switch verb {
	case "job":
		s.job(parts)
	case "node":
		n := &Node{ID: s.id(0x40), Name: parts[0], Datacenter: DefaultDatacenter, NodePool: DefaultNodePool, Status: NodeStatusReady, SchedulingEligibility: NodeEligible}
		n.Attributes = map[string]string{"unique.hostname": n.Name + ".example"}
		for _, word := range parts[1:] {
			if word == "draining" {
				n.DrainStrategy = &DrainStrategy{ForceDeadline: s.Now.Add(time.Hour)}
				continue
			}
			if word == "closed" {
				n.SchedulingEligibility = NodeIneligible
				continue
			}
			n.Status, n.StatusUpdatedAt = word, s.Now.Add(-5*time.Minute).Unix()
		}
		s.Nodes = append(s.Nodes, n)
	case "alloc":
		s.addAlloc(parts)
	case "task":
		s.task(parts)
	case "event":
		s.event(rest)
	case "eval":
		s.eval(rest)
	case "deployment":
		s.deployment(parts)
	case "volume":
		s.volume(parts)
	case "image":
		image := &PushedImage{Namespace: s.Job.Namespace, Name: "docker.io/library/" + parts[0]}
		for _, name := range parts[1:] {
			image.Holders = append(image.Holders, ImageHolder{NodeID: s.nodeID(name), Whole: true})
		}
		s.Images, s.Job.TaskGroups[0].Tasks[0].Config = append(s.Images, image), map[string]any{"image": parts[0]}
	case "scaled":
		from, _ := strconv.ParseInt(parts[0], 10, 64)
		to, _ := strconv.ParseInt(parts[1], 10, 64)
		s.Scaling = map[string][]ScalingEvent{"web": {{Time: s.ago(parts[2]), Count: &to, PreviousCount: from, Message: strings.Join(parts[3:], " ")}}}
	case "unscaled":
		s.Scaling = map[string][]ScalingEvent{"web": {{Time: s.ago(parts[0]), Error: true, Message: strings.Join(parts[1:], " ")}}}
	case "why":
		s.nodes, s.allocs, s.unplacedCauses = nil, nil, nil
		return s.Diagnose().format(s.Now)
	default:
		t.Fatalf("unknown command %q", verb)
	}
	return ""
}

// nodeID is the ID of the named node. An unknown name stands for a node that was removed.
func (s *diagnosisScenario) nodeID(name string) ID {
	for _, n := range s.Nodes {
		if n.Name == name {
			return n.ID
		}
	}
	return ID{0xff}
}

func (s *diagnosisScenario) volume(parts []string) {
	v := &Volume{ID: s.id(0x70), Namespace: s.Job.Namespace, Name: parts[0], NodeID: s.nodeID(parts[1]), State: VolumeReady, CreateIndex: uint64(s.lastID)}
	for _, word := range parts[2:] {
		if ago, found := strings.CutPrefix(word, "backup="); found {
			v.Backup = &VolumeBackup{At: s.ago(ago), Place: "/mnt/my backups/" + v.Name + ".tar.zst"}
			continue
		}
		if key, found := strings.CutPrefix(word, "recipient="); found {
			v.Backup.Place += ".age"
			s.BackupHosts = map[ID]BackupHost{v.ID: {Recipients: []string{key}}}
			continue
		}
		if kind, name, found := strings.Cut(word, "="); found {
			host := BackupHost{Hostname: name}
			if kind == "by" {
				host = BackupHost{NodeID: s.nodeID(name)}
			}
			s.BackupHosts = map[ID]BackupHost{v.ID: host}
			continue
		}
		s.Claims = append(s.Claims, &VolumeClaim{TaskGroupName: "web", VolumeName: v.Name, VolumeID: v.ID})
	}
	g := &s.Job.TaskGroups[0]
	if g.Volumes == nil {
		g.Volumes = map[string]*VolumeRequest{}
	}
	s.Volumes, g.Volumes[v.Name] = append(s.Volumes, v), &VolumeRequest{Source: v.Name}
}

func (s *diagnosisScenario) job(parts []string) {
	j := DefaultJob(parts[0])
	j.ID, j.CreateIndex, j.SubmitTime = "web", 1, s.ago("1h")
	g := DefaultGroup(&j)
	g.Name = "web"
	task := DefaultTask(&g)
	task.Name, task.Driver, task.Resources.MemoryMB = "app", "docker", 256
	stable := map[uint64]bool{}
	for _, word := range parts[1:] {
		key, value, _ := strings.Cut(word, "=")
		number, _ := strconv.Atoi(value)
		switch key {
		case "count":
			g.Count = number
		case "datacenter":
			j.Datacenters = []string{value}
		case "pool":
			j.NodePool = value
		case "where": // TARGET=VALUE
			target, wanted, _ := strings.Cut(value, "=")
			j.Constraints = append(j.Constraints, Constraint{LTarget: target, Operand: "=", RTarget: wanted})
		case "version":
			j.Version = uint64(number)
		case "stable":
			stable[uint64(number)] = true
		case "namespace":
			j.Namespace = value
		case "stop":
			j.Stop = true
		case "prestart":
			task.Lifecycle = &Lifecycle{Hook: HookPrestart}
		case "probes":
			task.StartupProbe, task.ReadinessProbe = &Probe{}, &Probe{}
		case "unreplaced":
			g.Disconnect = &DisconnectStrategy{Replace: false}
		case "every":
			j.Periodic = &PeriodicConfig{Enabled: true, Specs: []string{strings.ReplaceAll(value, "_", " ")}, TimeZone: "UTC"}
		case "check":
			g.Services = []Service{{Name: "web", PortLabel: "http", Checks: []Check{{Name: "alive"}}}}
		case "to":
			g.Networks = []Network{{Mode: "bridge", DynamicPorts: []Port{{Label: "http", To: number}}}}
		default:
			panic(word)
		}
	}
	g.Tasks = []Task{task}
	j.TaskGroups = []TaskGroup{g}
	s.Job, s.Versions = &j, nil
	for v := int(j.Version); v >= 0; v-- {
		old := j
		old.Version, old.Stable = uint64(v), stable[uint64(v)]
		s.Versions = append(s.Versions, &old)
	}
}

func (s *diagnosisScenario) addAlloc(parts []string) {
	a := &Allocation{ID: s.id(0xa0), Job: s.Job, TaskGroup: "web", CreateIndex: uint64(s.lastID), CreateTime: s.ago("30m"), Rare: &AllocationExtra{}}
	fmt.Sscanf(parts[0], "web[%d]", &a.Index)
	for _, n := range s.Nodes {
		if n.Name == parts[1] {
			a.NodeID, a.NodeName = n.ID, n.Name
		}
	}
	if err := a.ClientStatus.UnmarshalText([]byte(parts[2])); err != nil {
		panic(err)
	}
	for _, word := range parts[3:] {
		key, value, _ := strings.Cut(word, "=")
		switch key {
		case "healthy":
			a.Health = HealthHealthy
		case "unhealthy":
			a.Health, a.HealthTime = HealthUnhealthy, s.ago("4m")
		case "passing":
			a.Passing = 1
		case "stop":
			a.DesiredStatus = DesiredStop
		case "canary":
			a.Role = RoleCanary
		case "surge":
			a.Role = RoleSurge
		case "deployed":
			a.DeploymentID = s.Deployments[0].ID
		case "version":
			for _, v := range s.Versions {
				if fmt.Sprint(v.Version) == value {
					a.Job = v
				}
			}
		case "again": // time of the reschedule
			e := &Evaluation{ID: s.id(0xe0), Status: EvalPending, WaitUntil: s.ago("-" + value)}
			s.Evals, a.Rare.FollowupEvalID = append(s.Evals, e), e.ID
		case "evicted": // by an allocation of this job, or without a value of one that the caller may not read
			a.DesiredStatus, a.Rare.PreemptedBy = DesiredEvict, s.id(0xdb)
			if value != "" {
				s.Preemptor = func(id ID) *Allocation {
					return &Allocation{ID: id, Job: &Job{ID: value, Namespace: DefaultNamespace, Priority: 80}}
				}
			}
		case "purged":
			old := *s.Job
			old.CreateIndex = 0
			a.Job = &old
		case "ago":
			a.CreateTime = s.ago(value)
		case "replaces":
			for _, old := range s.Allocs {
				if old.NodeName == value {
					a.Rare.PreviousAllocation, old.Rare.NextAllocation = old.ID, a.ID
				}
			}
		default:
			panic(word)
		}
	}
	a.ModifyTime = a.CreateTime
	if a.ClientStatus != ClientPending {
		a.TaskStates = []TaskState{{Name: "app", State: TaskRunning, StartedAt: a.CreateTime, Events: []TaskEvent{{Type: EventReceived, Time: a.CreateTime}, {Type: EventStarted, Time: a.CreateTime}}}}
	}
	s.Allocs = append(s.Allocs, a)
}

func (s *diagnosisScenario) task(parts []string) {
	a := s.Allocs[len(s.Allocs)-1]
	t := TaskState{Name: "app", StartedAt: a.CreateTime}
	for _, word := range parts {
		key, value, _ := strings.Cut(word, "=")
		switch key {
		case "failed":
			t.Failed = true
		case "starting":
			t.Starting = true
		case "unready":
			t.NotReady = true
		case "restarts":
			n, _ := strconv.Atoi(value)
			t.Restarts = uint32(n)
		default:
			if err := t.State.UnmarshalText([]byte(key)); err != nil {
				panic(err)
			}
		}
	}
	a.TaskStates = []TaskState{t}
}

func (s *diagnosisScenario) event(text string) {
	a := s.Allocs[len(s.Allocs)-1]
	quoted, rest, _ := strings.Cut(strings.TrimPrefix(text, `"`), `" `)
	ago, message, _ := strings.Cut(rest, " ")
	e := TaskEvent{Type: ParseEventType(quoted), Time: s.ago(ago), Details: &EventDetails{Message: message}}
	if exit, found := strings.CutPrefix(message, "exit="); found {
		e.Details.ExitCode, _ = strconv.Atoi(exit)
		e.Details.Message = ""
	}
	if text, oom := strings.CutPrefix(message, "oom"); oom {
		e.Details = &EventDetails{ExitCode: 137, OOMKilled: true, Message: strings.TrimSpace(text)}
	}
	a.TaskStates[0].Events = append(a.TaskStates[0].Events, e)
	a.ModifyTime = e.Time
}

func (s *diagnosisScenario) eval(text string) {
	parts := strings.SplitN(text, " ", 3)
	e := &Evaluation{ID: s.id(0xe0), Status: parts[0], CreateIndex: uint64(s.lastID), CreateTime: s.ago("20m")}
	s.Evals = append(s.Evals, e)
	if len(parts) < 3 {
		return
	}
	m := AllocMetric{NodesEvaluated: len(s.Nodes), NodesInPool: len(s.Nodes)}
	key, value, _ := strings.Cut(parts[2], "=")
	switch key {
	case "memory":
		fmt.Sscanf(value, "%d/%d", &m.Asked.MemoryMB, &m.Free.MemoryMB)
		m.NodesExhausted, m.DimensionExhausted = len(s.Nodes), map[string]int{"memory": len(s.Nodes)}
	case "port":
		m.NodesExhausted, m.DimensionExhausted, m.PortHolders = len(s.Nodes), map[string]int{"network: " + value: 1}, map[string]string{"network: " + value: `job "shop"`}
	case "reason":
		reasons := strings.Split(value, "; ")
		m.NodesFiltered, m.ConstraintFiltered = len(s.Nodes), map[string]int{}
		for _, reason := range reasons {
			m.ConstraintFiltered[reason] = len(s.Nodes) / len(reasons)
		}
	case "datacenter":
		m.NodesEvaluated, m.NodesAvailable = 0, map[string]int{value: 0}
	case "pool":
		m.NodesEvaluated, m.NodesInPool, m.NodePool = 0, 0, value
	}
	e.FailedTGAllocs = map[string]AllocMetric{parts[1]: m}
}

func (s *diagnosisScenario) deployment(parts []string) {
	d := &Deployment{ID: s.id(0xd0), Status: parts[0], JobCreateIndex: 1, JobVersion: s.Job.Version, CreateIndex: uint64(s.lastID), CreateTime: s.ago("10m"), ModifyTime: s.ago("3m")}
	group := DeploymentGroup{DesiredTotal: s.Job.TaskGroups[0].Count}
	for i, word := range parts[1:] {
		key, value, found := strings.Cut(word, "=")
		if !found {
			d.StatusDescription = strings.Join(parts[i+1:], " ")
			break
		}
		switch key {
		case "version":
			d.JobVersion, _ = strconv.ParseUint(value, 10, 64)
		case "canaries":
			fmt.Sscanf(value, "%d/%d", &group.HealthyAllocs, &group.DesiredCanaries)
		}
	}
	d.TaskGroups = map[string]DeploymentGroup{"web": group}
	s.Deployments = append(s.Deployments, d)
}

// format renders the diagnosis as lines.
func (d *Diagnosis) format(now time.Time) string {
	var b strings.Builder
	since := func(at int64) string {
		if at == 0 {
			return ""
		}
		return " (since " + now.Sub(time.Unix(0, at)).String() + ")"
	}
	fmt.Fprintf(&b, "%s, %s: %s%s\n", d.Condition, d.Code, d.Text, since(d.Since))
	for _, c := range d.Causes {
		fmt.Fprintf(&b, "  %s x%d%s: %s\n", c.Code, c.Instances, since(c.Since), c.Text)
		for _, text := range c.Details {
			fmt.Fprintf(&b, "    %s\n", text)
		}
		for _, r := range c.Remedies {
			fmt.Fprintf(&b, "    -> %s\n", strings.TrimSpace(strings.Join([]string{r.Command, r.Text}, "  ")))
		}
	}
	for _, note := range d.Notes {
		fmt.Fprintf(&b, "  note: %s\n", note)
	}
	return b.String()
}
