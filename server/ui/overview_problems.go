// This file shows the problem list on the overview page.

package ui

import (
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// issue is a problem or recommendation on the overview.
type issue struct {
	Code    api.ProblemCode // "" if it is not from the problem list
	Title   string
	Text    string
	Since   int64  // unix nanoseconds, or 0
	Remedy  string // may be ""
	Link    string // a page with details, or ""
	Command string // a suggested command, or ""
	Severe  bool
	Effects []issue // the problems that it has caused
}

const (
	maxIssues          = 8
	maxCollapsedIssues = 100
	maxEffects         = 20
)

// addProblems adds the problem list. If it is unavailable, the page must not call the cluster healthy.
func (p *overviewPage) addProblems(list *api.ProblemList, err error, nodes []api.NodeListStub) {
	leaderless := slices.ContainsFunc(p.Issues, func(i issue) bool { return i.Code == api.ProblemNoLeader })
	switch {
	case err == nil:
	case leaderless, cluster.CodeOf(err) == cluster.CodeForbidden:
		return
	case cluster.CodeOf(err) == cluster.CodeNotFound:
		p.Issues = append(p.Issues, issue{Title: "Problems cannot be listed", Text: "A server runs a version that has no problem list.", Command: "cluster upgrade"})
		return
	default:
		p.Issues = append(p.Issues, issue{Title: "Problems cannot be listed", Text: err.Error()})
		return
	}
	p.Hidden = list.Hidden
	for _, problem := range list.Problems {
		one := newIssue(problem, nodes)
		switch last := len(p.Issues) - 1; {
		case problem.Code == api.ProblemNoLeader && leaderless:
		case problem.CausedBy == "" || last < 0:
			p.Issues = append(p.Issues, one)
		case len(p.Issues[last].Effects) < maxEffects:
			p.Issues[last].Effects = append(p.Issues[last].Effects, one)
		default:
			p.Unlisted++
		}
	}
}

func newIssue(problem api.Problem, nodes []api.NodeListStub) issue {
	one := issue{Code: problem.Code, Title: problem.Title, Text: problem.Detail, Remedy: problem.Remedy, Command: problem.Command,
		Link: problemURL(problem, nodes), Severe: problem.Severity == api.SeverityCritical}
	if !problem.Since.IsZero() {
		one.Since = problem.Since.UnixNano()
	}
	return one
}

// problemURL returns the page of a problem's object, or "".
func problemURL(p api.Problem, nodes []api.NodeListStub) string {
	switch {
	case p.Project != "":
		return api.ProjectPage(p.Namespace, p.Project)
	case p.JobID != "":
		return jobURL(p.Namespace, p.JobID)
	case p.Code == api.ProblemCertificateExpiring && p.NodeID.IsZero(), p.Code == api.ProblemCertificateMissing:
		return "/ui/certificates"
	case p.Code == api.ProblemNotificationFailed:
		return channelsLink.URL
	case !p.VolumeID.IsZero():
		return volumeURL(p.VolumeID)
	case p.NodeID.IsZero():
		return ""
	case slices.ContainsFunc(nodes, func(n api.NodeListStub) bool { return n.ID == p.NodeID }):
		return api.NodePage(p.NodeID)
	}
	return "/ui/#servers" // a server without a client has no page
}

// summarize sorts the issues and sets the headline.
func (p *overviewPage) summarize() {
	lists.SortStable(p.Issues, func(a, b issue) int { return lists.CompareBool(b.Severe, a.Severe) })
	n := len(p.Issues) + p.Unlisted + p.Hidden
	for _, one := range p.Issues {
		n += len(one.Effects)
	}
	switch {
	case n == 0 && p.restricted: // such a user is not told of hidden problems
		p.Condition, p.Headline = cluster.ConditionHealthy, "No problems are visible with your permissions"
	case n == 0:
		p.Condition, p.Headline = cluster.ConditionHealthy, "Cluster is healthy"
	case p.Hidden > 0 || p.Issues[0].Severe:
		p.Condition, p.Headline = cluster.ConditionUnhealthy, pluralize(n, "problem", "problems")
	default:
		p.Condition, p.Headline = cluster.ConditionChanging, pluralize(n, "warning", "warnings")
	}
	if len(p.Issues) > maxIssues {
		p.Issues, p.More = p.Issues[:maxIssues], p.Issues[maxIssues:]
	}
	if extra := len(p.More) - maxCollapsedIssues; extra > 0 {
		p.More, p.Unlisted = p.More[:maxCollapsedIssues], p.Unlisted+extra
	}
}
