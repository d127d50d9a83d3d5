// This file shows what the loss of a node would stop.
//
// A prediction runs the scheduler, and open pages refresh after every change. So a refresh has only a
// placeholder, and the script fetches the prediction from a page of its own at a slower pace.

package ui

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/impacttext"
	"github.com/cluster/cluster/server/api"
)

const (
	impactURL     = "/ui/impact"
	maxImpactRows = 25
	maxRemedies   = 8
	maxExamples   = 3 // the names and the commands of one remedy
)

// impactPage is the page of the prediction for one node, or for all.
type impactPage struct {
	Node    *nodeImpact // nil on the page of all nodes
	Summary *impactSummary
	Nodes   impactList
}

// impactSummary is the prediction for all nodes in one line.
type impactSummary struct {
	Text    string // "" for a placeholder
	Unknown bool   // Text says why there is no prediction
}

// nodeImpact is the prediction for one node.
type nodeImpact struct {
	URL        string
	Headline   string // "" for a placeholder
	Unknown    bool   // Headline says why there is no prediction
	Outage     bool
	Cluster    []impacttext.ClusterPart
	Lists      []impactList
	Hidden     string
	Unaffected int
}

// impactList is a list of services, volumes or nodes, with the remedies for them.
type impactList struct {
	Title    string
	Rows     []impactRow
	More     int // rows that are left out
	Remedies []impactRemedy
}

type impactRow struct {
	Name, URL, Text string
	BackedUpAt      time.Time // of a volume
}

type impactRemedy struct {
	For, Text string
	Commands  []string
	More      int // commands that are left out
}

func newImpactList(title string, rows []impactRow, remedies []impacttext.Remedy) impactList {
	list := impactList{Title: title}
	list.Rows, list.More = truncate(rows, maxImpactRows)
	remedies, _ = truncate(remedies, maxRemedies)
	for _, r := range remedies {
		remedy := impactRemedy{For: impacttext.Names(r.For, maxExamples), Text: r.Text}
		remedy.Commands, remedy.More = truncate(r.Commands, maxExamples)
		list.Remedies = append(list.Remedies, remedy)
	}
	return list
}

func serviceImpactRow(s api.ServiceImpact) impactRow {
	row := impactRow{Name: impacttext.Qualified(s.Namespace, s.Name), URL: jobURL(s.Namespace, s.JobID), Text: impacttext.Detail(s)}
	for _, a := range s.Addresses {
		row.Text += fmt.Sprintf("; its address %s becomes %s", a.From, a.To)
	}
	return row
}

func nodeImpactURL(id cluster.ID) string { return impactURL + "/" + id.String() }

// unknownImpact returns the text for a failed prediction.
func unknownImpact(err error) string {
	return "What a lost node would stop is unknown: " + impacttext.Unavailable(err)
}

func newImpactSummary(nodes []api.NodeImpact, err error) *impactSummary {
	if err != nil {
		return &impactSummary{Text: unknownImpact(err), Unknown: true}
	}
	return &impactSummary{Text: impacttext.Summary(nodes)}
}

func newNodeImpact(id cluster.ID, nodes []api.NodeImpact, err error) *nodeImpact {
	view := &nodeImpact{URL: nodeImpactURL(id)}
	switch {
	case err != nil:
		view.Headline, view.Unknown = unknownImpact(err), true
		return view
	case len(nodes) == 0:
		view.Headline, view.Unknown = "There is no prediction, because the node is not up", true
		return view
	}
	n := &nodes[0]
	view.Headline, view.Outage, view.Cluster, view.Hidden = impacttext.Headline(n), n.Outage, impacttext.ClusterParts(n), impacttext.Hidden(n)
	view.Unaffected = len(impacttext.Services(n, api.OutcomeUnaffected))
	addServices := func(title string, outcome api.Outcome) {
		services := impacttext.Services(n, outcome)
		var rows []impactRow
		for _, s := range services {
			rows = append(rows, serviceImpactRow(s))
		}
		view.Lists = append(view.Lists, newImpactList(title, rows, impacttext.ServiceRemedies(services)))
	}
	addServices("Stays down", api.OutcomeStaysDown)
	addServices("Degraded", api.OutcomeDegraded)
	addServices("Fails over", api.OutcomeFailsOver)
	var rows []impactRow
	volumes := impacttext.OldestBackupFirst(n.Volumes)
	for _, v := range volumes {
		row := impactRow{Name: impacttext.Qualified(v.Namespace, v.Name), Text: impacttext.DataLoss(v), BackedUpAt: v.BackedUpAt}
		if !v.ID.IsZero() {
			row.URL = volumeURL(v.ID)
		}
		rows = append(rows, row)
	}
	view.Lists = append(view.Lists, newImpactList("Data lost if the node never returns", rows, impacttext.VolumeRemedies(volumes)))
	return view
}

// quickImpacts is like NodeImpacts, for a page that has other content; see quickly.
func (pr *pageRequest) quickImpacts(ctx context.Context, id cluster.ID) ([]api.NodeImpact, error) {
	return quickly(ctx, pr, func(ctx context.Context) ([]api.NodeImpact, error) { return pr.NodeImpacts(ctx, id, api.Query{}) })
}

// embeddedSummary returns the line of the overview.
func (pr *pageRequest) embeddedSummary(ctx context.Context) *impactSummary {
	nodes, err := pr.quickImpacts(ctx, cluster.ID{})
	if errors.Is(err, errDeferred) {
		return &impactSummary{}
	}
	return newImpactSummary(nodes, err)
}

// embeddedImpact returns the section of a node's page.
func (pr *pageRequest) embeddedImpact(ctx context.Context, id cluster.ID) *nodeImpact {
	nodes, err := pr.quickImpacts(ctx, id)
	if errors.Is(err, errDeferred) {
		return &nodeImpact{URL: nodeImpactURL(id)}
	}
	return newNodeImpact(id, nodes, err)
}

func showImpacts(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	nodes, err := v.NodeImpacts(ctx, cluster.ID{}, api.Query{})
	if cluster.CodeOf(err) == cluster.CodeForbidden {
		return err
	}
	var rows []impactRow
	for _, n := range impacttext.WorstFirst(nodes) {
		rows = append(rows, impactRow{Name: n.Node, URL: nodeImpactURL(n.NodeID), Text: impacttext.Effect(&n)})
	}
	p := impactPage{Summary: newImpactSummary(nodes, err), Nodes: newImpactList("", rows, nil)}
	return v.render("impact", pageInfo{title: "Impact of a lost node", section: "nodes"}, p)
}

func showNodeImpact(v *pageRequest) error {
	ctx, cancel := v.withTimeout()
	defer cancel()
	id, err := v.nodeID()
	if err != nil {
		return err
	}
	nodes, err := v.NodeImpacts(ctx, id, api.Query{})
	switch cluster.CodeOf(err) {
	case cluster.CodeForbidden:
		return err
	case cluster.CodeNotFound: // either the node or the route
		if _, _, err := v.Node(ctx, id, api.Query{Stale: true}); err != nil {
			return err
		}
	}
	return v.render("impact", pageInfo{title: "Impact of a lost node", section: "nodes"}, impactPage{Node: newNodeImpact(id, nodes, err)})
}
