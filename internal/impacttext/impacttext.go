// Package impacttext describes what the loss or drain of a node would stop, in the words that the CLI
// and the web UI share. Its functions are pure. They return plain text that contains users' names,
// so callers must escape it.
package impacttext

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
)

// maxSummaryNodes limits the nodes that Summary names.
const maxSummaryNodes = 3

// Summary describes the predictions for all nodes in one line, without a final period.
func Summary(nodes []api.NodeImpact) string {
	switch len(nodes) {
	case 0:
		return "No node is up"
	case 1:
		return "This cluster runs on one node, so there is no failover"
	}
	outages := WorstFirst(lists.Filter(nodes, func(n api.NodeImpact) bool { return n.Outage }))
	if len(outages) == 0 {
		const text = "No service would stay down if one node failed"
		if n := countUnprotected(nodes); n > 0 {
			return text + ", but " + plural(n, "volume") + " without a backup on another host could be lost"
		}
		return text
	}
	var parts []string
	for i := range outages[:min(len(outages), maxSummaryNodes)] {
		parts = append(parts, fmt.Sprintf("%s (%s)", outages[i].Node, strings.Join(losses(&outages[i], ""), ", ")))
	}
	if more := len(outages) - len(parts); more > 0 {
		parts = append(parts, plural(more, "other node"))
	}
	return "Losing " + joinList(parts, "or") + " would cause an outage"
}

func countUnprotected(nodes []api.NodeImpact) (count int) {
	for i := range nodes {
		count += lists.Count(nodes[i].Volumes, func(v api.VolumeImpact) bool { return v.BackedUpAt.IsZero() })
	}
	return count
}

// WorstFirst returns a copy of nodes, sorted by how much would stay down.
func WorstFirst(nodes []api.NodeImpact) []api.NodeImpact {
	return lists.SortedStable(slices.Values(nodes), func(a, b api.NodeImpact) int {
		return cmp.Or(lists.CompareBool(b.Outage, a.Outage), Stopped(&b)-Stopped(&a))
	})
}

// Stopped counts the services that would stay down, including those that the caller may not read.
func Stopped(n *api.NodeImpact) int { return len(Services(n, api.OutcomeStaysDown)) + n.Hidden }

// Services returns the services that have one of the outcomes. Those that only depend on another come
// last, so that a shortened list has the causes.
func Services(n *api.NodeImpact, outcomes ...api.Outcome) []api.ServiceImpact {
	found := lists.Filter(n.Services, func(s api.ServiceImpact) bool { return slices.Contains(outcomes, s.Outcome) })
	lists.SortStable(found, func(a, b api.ServiceImpact) int { return lists.CompareBool(a.DependsOn != "", b.DependsOn != "") })
	return found
}

// losses lists what would stay down. article precedes "quorum" and "ingress".
func losses(n *api.NodeImpact, article string) (parts []string) {
	if count := Stopped(n); count > 0 {
		parts = append(parts, plural(count, "service"))
	}
	for _, part := range ClusterParts(n) {
		if part.Lost {
			parts = append(parts, article+strings.ToLower(part.Name))
		}
	}
	if len(parts) == 0 { // newer servers may know other outages
		return []string{"part of the cluster"}
	}
	return parts
}

// Headline describes the loss of one node in a sentence, without a final period.
func Headline(n *api.NodeImpact) string {
	if n.Outage {
		return fmt.Sprintf("Losing node %s would take down %s", n.Node, joinList(losses(n, "the "), "and"))
	}
	return fmt.Sprintf("No service would stay down if node %s failed", n.Node)
}

// Effect is like Headline, for a list that names the node.
func Effect(n *api.NodeImpact) string {
	if n.Outage {
		return "its loss would take down " + joinList(losses(n, "the "), "and")
	}
	return "nothing would stay down"
}

// A ClusterPart is the effect on the quorum or the ingress, with its label.
type ClusterPart struct {
	Name string
	api.ClusterImpact
}

// ClusterParts returns the effects on the quorum and the ingress, if the node takes part in them.
func ClusterParts(n *api.NodeImpact) (parts []ClusterPart) {
	if n.Quorum != nil {
		parts = append(parts, ClusterPart{"Quorum", *n.Quorum})
	}
	if n.Ingress != nil {
		parts = append(parts, ClusterPart{"Ingress", *n.Ingress})
	}
	return parts
}

// OldestBackupFirst returns a copy of volumes that starts with those without a backup.
func OldestBackupFirst(volumes []api.VolumeImpact) []api.VolumeImpact {
	return lists.SortedStable(slices.Values(volumes), func(a, b api.VolumeImpact) int { return a.BackedUpAt.Compare(b.BackedUpAt) })
}

// DataLoss says which of a volume's data would be lost with its node.
func DataLoss(v api.VolumeImpact) string {
	if v.BackedUpAt.IsZero() {
		return "all data: " + cmp.Or(v.Reason, "no backup is stored on another host")
	}
	if v.Reason != "" {
		return "changes since the backup: " + v.Reason
	}
	return "changes since the backup"
}

// Qualified adds the namespace to the name of a service or volume, unless it is the default.
func Qualified(namespace, name string) string {
	if namespace == "" || namespace == cluster.DefaultNamespace {
		return name
	}
	return fmt.Sprintf("%s (namespace %s)", name, namespace)
}

// Detail says where a service would fail over to, or why it would not. It is "" for an unaffected one.
func Detail(s api.ServiceImpact) string {
	var parts []string
	if s.Outcome == api.OutcomeDegraded {
		parts = append(parts, fmt.Sprintf("%d of %s would run", s.RunningAfter, plural(s.Running, "replica")))
	}
	if len(s.To) > 0 && s.Outcome != api.OutcomeStaysDown {
		to := "to " + Names(lists.AppendUnique([]string(nil), s.To...), maxSummaryNodes)
		if s.Delay > 0 {
			to += ", after a wait of " + s.Delay.String()
		}
		parts = append(parts, to)
	}
	if s.Reason != "" {
		parts = append(parts, s.Reason)
	}
	return strings.Join(parts, "; ")
}

// Names joins at most limit names, and counts the others.
func Names(names []string, limit int) string {
	if len(names) > limit+1 {
		names = append(names[:limit:limit], fmt.Sprintf("%d more", len(names)-limit))
	}
	return joinList(names, "and")
}

// Hidden describes the services that would stay down and that the caller may not read, or returns "".
func Hidden(n *api.NodeImpact) string {
	if n.Hidden == 0 {
		return ""
	}
	return plural(n.Hidden, "service") + " not shown, for lack of permission"
}

// A Remedy is one piece of advice, with everything that it applies to.
type Remedy struct {
	Text     string
	For      []string // the names of services or volumes
	Commands []string // without duplicates
}

// ServiceRemedies groups the remedies of services by their text, in the order of first use.
func ServiceRemedies(services []api.ServiceImpact) (all []Remedy) {
	for _, s := range services {
		all = addRemedy(all, s.Remedy, Qualified(s.Namespace, s.Name), s.Command)
	}
	return all
}

// VolumeRemedies is like ServiceRemedies, for volumes.
func VolumeRemedies(volumes []api.VolumeImpact) (all []Remedy) {
	for _, v := range volumes {
		all = addRemedy(all, v.Remedy, Qualified(v.Namespace, v.Name), v.Command)
	}
	return all
}

func addRemedy(all []Remedy, text, name, command string) []Remedy {
	if text == "" {
		return all
	}
	i := slices.IndexFunc(all, func(r Remedy) bool { return r.Text == text })
	if i < 0 {
		i, all = len(all), append(all, Remedy{Text: text})
	}
	all[i].For = append(all[i].For, name)
	if command != "" {
		all[i].Commands = lists.AppendUnique(all[i].Commands, command)
	}
	return all
}

// Unavailable says why the prediction for all nodes failed. Commands are in backticks.
func Unavailable(err error) string {
	switch {
	case errors.Is(err, context.DeadlineExceeded):
		return "the prediction took too long"
	case cluster.CodeOf(err) == cluster.CodeNotFound:
		return "the servers run a version that cannot predict it: upgrade them with `cluster upgrade`"
	}
	return err.Error()
}

func plural(n int, noun string) string {
	if n == 1 {
		return "1 " + noun
	}
	return fmt.Sprintf("%d %ss", n, noun)
}

// joinList returns a list such as "a, b and c".
func joinList(items []string, conjunction string) string {
	last := len(items) - 1
	if last < 1 {
		return strings.Join(items, "")
	}
	return strings.Join(items[:last], ", ") + " " + conjunction + " " + items[last]
}
