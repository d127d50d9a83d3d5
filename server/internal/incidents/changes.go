// This file records changes that the state does not remember: of a node's version, of a volume's primary,
// and of the leader.

package incidents

import (
	"cmp"
	"fmt"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// minLeaderGap is the time without a leader that is an outage, and not only an election.
const minLeaderGap = 10 * time.Second

func (o *observer) observeChanges() {
	before := o.lastSeen
	o.lastSeen = make(map[string]string, len(before))
	// changed stores a value, and returns the previous one if that differs. "" keeps the previous one.
	changed := func(name, value string) string {
		if value = cmp.Or(value, before[name]); value != "" {
			o.lastSeen[name] = value
		}
		if value == before[name] {
			return ""
		}
		return before[name]
	}
	for id, version := range o.versions() {
		if was := changed("version/"+id.String(), version); was != "" {
			o.addUpgrade(id, was, version)
		}
	}
	for v := range o.Snapshot.Volumes(cluster.AllNamespaces) {
		if v.Replication != nil && !v.Replication.Primary.IsZero() {
			if was, err := cluster.ParseID(changed("primary/"+v.ID.String(), v.Replication.Primary.String())); err == nil && !was.IsZero() {
				o.addVolumeFailover(v, was)
			}
		}
	}
	previous, _ := cluster.ParseID(changed("leader", o.Leader.ID.String())) // zero if it has not changed
	if changed("term", strconv.FormatUint(o.Leader.Term, 10)) != "" {
		o.addElection(previous)
	}
}

// versions returns the version of each node, or "" if it is unknown now.
func (o *observer) versions() map[cluster.ID]string {
	all := map[cluster.ID]string{}
	for id, m := range o.Members {
		if m.Server {
			all[id] = m.Version
		}
	}
	for n := range o.Snapshot.Nodes() {
		all[n.ID] = n.Version()
	}
	return all
}

func (o *observer) addUpgrade(node cluster.ID, from, to string) {
	name := o.nodeName(node)
	user := o.findUser(func(e *cluster.AuditEntry) bool {
		return e.Action == "install program on node" && e.Object == node.String() && o.Now.Sub(fromNanos(e.Time)) < mergeWindow
	})
	o.merge(occurrence{"upgrade/" + node.String() + "/" + to, api.Incident{Kind: api.IncidentUpgrade, Start: o.Now, End: o.Now, User: user,
		Title: fmt.Sprintf("Node %s was upgraded from %s to %s", name, from, to), Object: name, NodeID: node, NodeName: name}})
}

func (o *observer) addVolumeFailover(v *cluster.Volume, from cluster.ID) {
	i := api.Incident{Kind: api.IncidentFailover, Start: o.Now, End: o.Now, Object: v.Name, Namespace: v.Namespace, VolumeID: v.ID,
		NodeID: v.Replication.Primary, NodeName: o.nodeName(v.Replication.Primary)}
	verb := "moved"
	if n := o.Snapshot.Node(from); n == nil || !n.Alive() {
		verb, i.Severity, i.CausedBy = "failed over", api.SeverityWarning, o.nodeDownIncident(from, o.Now)
	}
	i.Title = fmt.Sprintf("Volume %s %s from node %s to %s", subject(i), verb, o.nodeName(from), i.NodeName)
	o.merge(occurrence{"primary/" + v.ID.String() + "/" + i.NodeID.String(), i})
}

// addElection records the start of the leader's term, if another server was the leader before, or none was
// for a while. previous is that other server, or zero.
func (o *observer) addElection(previous cluster.ID) {
	since, name := fromNanos(o.Leader.Since.UnixNano()), o.nodeName(o.Leader.ID)
	i := api.Incident{Kind: api.IncidentFailover, Start: since, End: since, Object: name, NodeID: o.Leader.ID, NodeName: name,
		Title: "Server " + name + " became the leader"}
	if !previous.IsZero() {
		i.Title += " in place of " + o.nodeName(previous)
	}
	if gap := o.Leader.Since.Sub(o.Leader.LastContact); !o.Leader.LastContact.IsZero() && gap >= minLeaderGap {
		i.Start, i.Severity, i.Cause = since.Add(-gap), api.SeverityCritical, "until then, it had no contact with a leader"
	} else if previous.IsZero() {
		return
	}
	o.merge(occurrence{"leader/" + o.Leader.ID.String(), i})
}
