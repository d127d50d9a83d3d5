// Package doctorchecks judges the facts that `cluster doctor` has gathered. It is pure: the same
// [Input] always gives the same findings.
package doctorchecks

import (
	"cmp"
	"slices"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// The names of the checks. Scripts rely on them.
const (
	CheckBackups      = "backups"
	CheckBalance      = "balance"
	CheckCertificates = "certificates"
	CheckCgroups      = "cgroups"
	CheckClock        = "clock"
	CheckContainers   = "containers"
	CheckDiskSpace    = "disk-space"
	CheckFirewall     = "firewall"
	CheckFsync        = "fsync"
	CheckHostAccess   = "host-access"
	CheckMTU          = "mtu"
	CheckNeedrestart  = "needrestart"
	CheckNode         = "node" // a node provided no facts; this cannot be skipped
	CheckPorts        = "ports"
	CheckReplication  = "replication"
	CheckResolver     = "resolver"
	CheckVersions     = "versions"
)

// checks lists the judges of all checks that can be skipped, in alphabetical order.
var checks = []struct {
	name  string
	judge func(*report, Input)
}{
	{CheckBackups, judgeBackups}, {CheckBalance, judgeBalance},
	{CheckCertificates, judgeCertificates}, {CheckCgroups, judgeCgroups}, {CheckClock, judgeClocks},
	{CheckContainers, judgeContainers}, {CheckDiskSpace, judgeDiskSpace}, {CheckFirewall, judgeFirewalls}, {CheckFsync, judgeFsync},
	{CheckHostAccess, judgeHostAccess}, {CheckMTU, judgeMTU}, {CheckNeedrestart, judgeNeedrestart},
	{CheckPorts, judgePorts}, {CheckReplication, judgeReplication}, {CheckResolver, judgeResolvers}, {CheckVersions, judgeVersions},
}

// Names returns the names of the checks that can be skipped.
func Names() (names []string) {
	for _, c := range checks {
		names = append(names, c.name)
	}
	return names
}

// Severity ranks a finding.
type Severity string

// The severities, from the highest.
const (
	Critical   Severity = "critical"    // something fails now, or is about to
	Warning    Severity = "warning"     // something is degraded, or will fail in time
	NotChecked Severity = "not-checked" // the facts are missing
)

// Node is a member of the cluster and what is known about it.
type Node struct {
	ID      cluster.ID
	Name    string
	Version string // "" if unknown
	Down    bool

	Facts *api.NodeFacts // nil if the node is down or Err is set
	Err   error
	// Sent and Received are the caller's clock before and after the request for the facts.
	Sent, Received time.Time
}

// Input is everything that the checks need.
type Input struct {
	Now   time.Time
	Nodes []Node
	Skip  []string // names of checks
	// OtherNames has the names of the members that are not in Nodes.
	OtherNames map[cluster.ID]string

	Backup       *api.KeptBackup // the newest backup of the cluster state; nil if unknown
	Volumes      []api.VolumeStub
	Certificates []cluster.CertificateStatus // of the ingress
	Jobs         []*cluster.Job              // those that can still start tasks
	Placement    Placement
	// Scheduled has the volumes that have a backup schedule, and the zero ID if the cluster state has
	// one. The servers judge those by their schedules, and report delays in Problems.
	Scheduled map[cluster.ID]bool
	Problems  []api.Problem
	// Unavailable has, by check name, why cluster-wide data of that check could not be read.
	Unavailable map[string]error
}

// Finding is one problem, with all the nodes or other objects that have it.
type Finding struct {
	Check    string
	Severity Severity
	Message  string
	Remedy   string
	Subjects []Subject
}

// Subject is a node, job, volume or certificate that a finding is about.
type Subject struct {
	Name   string
	NodeID cluster.ID `json:",omitzero"`  // zero unless the subject is a node
	Detail string     `json:",omitempty"` // the subject's own measurement or error
}

// Judge returns the findings, most severe first. Equal findings are merged.
func Judge(in Input) []Finding {
	r := &report{check: CheckNode, findings: []Finding{}}
	judgeAvailability(r, in)
	for _, c := range checks {
		if slices.Contains(in.Skip, c.name) {
			continue
		}
		r.check = c.name
		if err := in.Unavailable[c.name]; err != nil {
			r.add(NotChecked, "Some of the data for this check could not be read: "+err.Error(), "Check `cluster status`, and use a token that may read it.")
		}
		c.judge(r, in)
	}
	rank := func(f Finding) int { return slices.Index([]Severity{Critical, Warning, NotChecked}, f.Severity) }
	lists.SortStable(r.findings, func(a, b Finding) int { return cmp.Compare(rank(a), rank(b)) })
	return r.findings
}

// report collects findings for the current check.
type report struct {
	check    string
	findings []Finding
}

func (r *report) add(severity Severity, message, remedy string, subjects ...Subject) {
	i := slices.IndexFunc(r.findings, func(f Finding) bool {
		return f.Check == r.check && f.Severity == severity && f.Message == message && f.Remedy == remedy
	})
	if i < 0 {
		i, r.findings = len(r.findings), append(r.findings, Finding{r.check, severity, message, remedy, []Subject{}})
	}
	for _, subject := range subjects {
		if !slices.Contains(r.findings[i].Subjects, subject) { // several nodes can report one certificate
			r.findings[i].Subjects = append(r.findings[i].Subjects, subject)
		}
	}
}

func (n Node) subject(detail string) Subject {
	return Subject{Name: n.Name, NodeID: n.ID, Detail: detail}
}

// qualifiedName prefixes a name with its namespace, unless that is the default.
func qualifiedName(namespace, name string) string {
	if namespace == cluster.DefaultNamespace {
		return name
	}
	return namespace + "/" + name
}

// checked returns the nodes that have facts.
func (in Input) checked() []Node {
	return slices.DeleteFunc(slices.Clone(in.Nodes), func(n Node) bool { return n.Facts == nil })
}

// severityIf returns Critical if the condition holds, and otherwise Warning.
func severityIf(critical bool) Severity {
	if critical {
		return Critical
	}
	return Warning
}

func judgeAvailability(r *report, in Input) {
	for _, n := range in.Nodes {
		switch code := cluster.CodeOf(n.Err); {
		case n.Facts != nil:
		case n.Down:
			r.add(NotChecked, "The node is down", "Start its host and agent, or remove it with `cluster operator member remove NODE`.", n.subject(""))
		case code == cluster.CodeNotFound:
			r.add(NotChecked, "The node, or the server that forwards the request, is too old for these checks", "Upgrade all nodes with `cluster upgrade`.", n.subject(n.Version))
		case code == cluster.CodeForbidden:
			r.add(NotChecked, "You may not read the node", "Use a token with the permission \"read nodes\".", n.subject(""))
		default:
			detail := ""
			if n.Err != nil {
				detail = n.Err.Error()
			}
			r.add(NotChecked, "The node did not respond", "Check that its agent runs and that the servers reach its RPC port, or raise -timeout.", n.subject(detail))
		}
	}
}
