// Package problems computes the cluster's problem list, which `cluster status`, the web UI, the
// metrics and notifications all show. The list is a pure function of the state, gossip and the time,
// so any server can compute it, and a new leader has nothing to restore.
package problems

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/internal/routes"
	"github.com/cluster/cluster/server/state"
)

// Input is everything that the list depends on.
type Input struct {
	Now        time.Time
	Snapshot   *state.Snapshot
	Leaderless bool
	Peers      []api.RaftServer
	Servers    []api.Trusted                 // the members with the server role, whether in Raft or not
	Members    map[cluster.ID]cluster.Member // nil without gossip
	Channels   []api.Channel

	Routes      []routes.Declaration
	RoutesError error // why they are unknown

	ClusterTime time.Time // decides whether a token has expired
}

// finder collects the problems of one Input.
type finder struct {
	Input
	nodes []*cluster.Node
	down  map[cluster.ID]time.Time // the nodes that have a node-down problem, and since when
	found []api.Problem
}

// Find returns the problems in the order of api.ProblemList.
func Find(in Input) []api.Problem { return find(in, findSteps) }

func find(in Input, steps []findStep) []api.Problem {
	f := &finder{Input: in, nodes: slices.Collect(in.Snapshot.Nodes()), down: map[cluster.ID]time.Time{}}
	for _, step := range steps {
		f.run(step)
	}
	return f.silence(sortByCause(f.found))
}

type findStep struct {
	name string
	find func(*finder)
}

var findSteps = []findStep{
	{"nodes", (*finder).findDownNodes}, // first, because other problems refer to these
	{"quorum", (*finder).findQuorumRisk},
	{"maintenance", (*finder).findMaintenanceProblems},
	{"hosts", (*finder).findHostFaults},
	{"networks", (*finder).findFailedHostChecks},
	{"replicas", (*finder).findReplicaProblems},
	{"shares", (*finder).findShareProblems},
	{"volumes", (*finder).findVolumeProblems},
	{"backups", (*finder).findLocalBackups},
	{"volumes-left-behind", (*finder).findVolumesLeftBehind},
	{"jobs", (*finder).findJobProblems},
	{"drains", (*finder).findBlockedDrains},
	{"projects", (*finder).findProjectProblems},
	{"images", (*finder).findImageLimit},
	{"route-overlaps", (*finder).findRouteOverlaps},
	{"routes", (*finder).findRefusedRoutes},
	{"certificates", (*finder).findCertificateProblems},
	{"notifications", (*finder).findFailingChannels},
}

// run turns a panic into a problem. All servers have the same state, so it would otherwise crash each
// new leader in turn. The panic's value is left out, because it can quote a job of any namespace.
func (f *finder) run(step findStep) {
	defer func() {
		if recover() != nil {
			f.add(step.name, api.Problem{Code: api.ProblemInternalError, Severity: api.SeverityWarning, Title: "The problem list is incomplete",
				Detail: fmt.Sprintf("the check %q failed because of a bug", step.name), Remedy: "Report the bug, with your version", Command: "cluster version"})
		}
	}()
	step.find(f)
}

// add adds a problem. Its ID is its code and key, unless it has one.
func (f *finder) add(key string, p api.Problem) {
	p.ID = cmp.Or(p.ID, problemID(p.Code, key))
	if !p.Since.IsZero() {
		p.Since = p.Since.UTC().Truncate(time.Second)
	}
	f.found = append(f.found, p)
}

func problemID(code api.ProblemCode, key string) string {
	return strings.TrimSuffix(string(code)+"/"+key, "/")
}

// ChannelProblemID returns the ID that the problem of a failing notification channel has.
func ChannelProblemID(name string) string { return problemID(api.ProblemNotificationFailed, name) }

func (f *finder) findFailingChannels() {
	for _, c := range f.Channels {
		if c.Error != "" { // the error itself is only for operators: it can quote the receiver
			f.add(c.Name, api.Problem{Code: api.ProblemNotificationFailed, Severity: api.SeverityWarning, Object: c.Name, Since: c.FailingSince,
				Title:  "Notification channel " + c.Name + " is failing",
				Remedy: "See the error, fix the receiver or replace the channel, and test it", Command: "cluster notify list"})
		}
	}
}

// sortByCause puts each problem directly before those that it caused. A problem that caused a
// critical one is critical itself.
func sortByCause(all []api.Problem) []api.Problem {
	lists.Sort(all, compare)
	caused, exists := map[string][]api.Problem{}, map[string]bool{}
	for _, p := range all {
		exists[p.ID] = true
	}
	var roots []api.Problem
	for _, p := range all {
		if !exists[p.CausedBy] {
			p.CausedBy = ""
			roots = append(roots, p)
		} else {
			caused[p.CausedBy] = append(caused[p.CausedBy], p)
		}
	}
	for i := range roots {
		if effects := caused[roots[i].ID]; len(effects) > 0 && effects[0].Severity == api.SeverityCritical {
			roots[i].Severity = api.SeverityCritical
		}
	}
	lists.Sort(roots, compare)
	sorted := make([]api.Problem, 0, len(all))
	for _, p := range roots {
		sorted = append(append(sorted, p), caused[p.ID]...)
	}
	return sorted
}

// codeOrder lists the codes that come first within a severity, because they can explain the others.
var codeOrder = []api.ProblemCode{api.ProblemNoLeader, api.ProblemQuorumAtRisk, api.ProblemRaftDataLost,
	api.ProblemNodeDown, api.ProblemDiskUnwritable, api.ProblemDiskFilling,
	api.ProblemNodeUnreachable, api.ProblemNetworkBlocked, api.ProblemTunnelDown, api.ProblemIngressUnavailable, api.ProblemVirtualIP,
	api.ProblemShareUnavailable, api.ProblemVolumeClaimed, api.ProblemVolumeUnavailable,
	api.ProblemVolumeUnconfirmed, api.ProblemVolumeSplitBrain, api.ProblemVolumeSuspended, api.ProblemVolumeNoFailover}

func compare(a, b api.Problem) int {
	rank := func(p api.Problem) int {
		i := slices.Index(codeOrder, p.Code)
		if i < 0 {
			i = len(codeOrder)
		}
		if p.Severity != api.SeverityCritical {
			i += len(codeOrder) + 1
		}
		return i
	}
	return cmp.Or(rank(a)-rank(b), strings.Compare(a.Namespace, b.Namespace), strings.Compare(a.Object, b.Object), strings.Compare(a.ID, b.ID))
}

func severity(critical bool) api.Severity {
	if critical {
		return api.SeverityCritical
	}
	return api.SeverityWarning
}

// fromNanos converts unix nanoseconds, of which 0 means unknown.
func fromNanos(ns int64) time.Time {
	if ns == 0 {
		return time.Time{}
	}
	return time.Unix(0, ns)
}

func fromSeconds(s int64) time.Time { return fromNanos(s * int64(time.Second)) }

func formatTime(t time.Time) string { return t.UTC().Format("2006-01-02 15:04 UTC") }

// qualified returns the name of a job or volume for a title.
func qualified(namespace, name string) string {
	if namespace == cluster.DefaultNamespace {
		return name
	}
	return fmt.Sprintf("%s (namespace %s)", name, namespace)
}

// command returns a command line for a job or volume.
func command(verb, namespace, name string) string {
	if namespace != cluster.DefaultNamespace {
		verb += " -namespace=" + cluster.ShellWord(namespace)
	}
	return "cluster " + verb + " " + cluster.ShellWord(name)
}

// Removal says what became of the object of a problem that has ended, if it did not recover but
// was stopped or removed. Otherwise it returns "".
func Removal(in Input, p api.Problem) string {
	switch job := in.Snapshot.Job(p.Namespace, p.JobID); {
	case p.JobID != "" && job == nil:
		return "the job no longer exists"
	case p.JobID != "" && job.Stop:
		return "the job was stopped"
	case p.Project != "" && p.Code != api.ProblemRouteOverlap && !projects.Exists(in.Snapshot, projects.Key{Namespace: p.Namespace, Name: p.Project}):
		return "the project was removed"
	case !p.VolumeID.IsZero() && in.Snapshot.Volume(p.VolumeID) == nil:
		return "the volume was deleted or replaced"
	case p.Code == api.ProblemNodeDown && in.Snapshot.Node(p.NodeID) == nil && in.Members[p.NodeID].State != cluster.MemberAlive,
		p.Code == api.ProblemNodeDown && hasLeft(in.Members[p.NodeID]):
		return "the node was removed from the cluster"
	case p.Code == api.ProblemNotificationFailed && !slices.ContainsFunc(in.Channels, func(c api.Channel) bool { return c.Name == p.Object }):
		return "the channel was removed"
	}
	return ""
}
