// This file builds the cluster overview: servers, leader and replication progress.

package status

import (
	"context"
	"slices"
	"strings"

	"github.com/cluster/cluster/agent/internal/reachability"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
)

// Cluster returns the response of /v1/agent/cluster, from gossip and from each server that
// responds.
func (r *Reporter) Cluster(ctx context.Context) api.ClusterView {
	authority := pki.Fingerprint(r.cfg.Identity.Authority())
	view := api.ClusterView{Authority: authority[:], Node: r.cfg.Self, Name: r.cfg.Agent.Name, Server: r.cfg.Server != nil, Epoch: cluster.EpochNumber(r.cfg.Directory.NewestEpoch()),
		Servers: []api.ServerView{}, Conflicts: r.cfg.Conflicts(), Namesakes: r.cfg.Directory.DuplicateNames(),
		Unreached: reachability.Warnings(r.cfg.Directory.Members(), r.cfg.Directory.GossipAddress)}
	if r.cfg.Client != nil {
		view.Waiting = r.cfg.Client.WaitingForServers()
	}
	members := map[cluster.ID]cluster.Member{}
	gossiped := r.cfg.Directory.Members()
	for _, m := range gossiped {
		if r.cfg.Trust.IsRemoved(m.Node) {
			continue
		}
		members[m.Node] = m
		if m.State != cluster.MemberLeft && !m.Left {
			view.Nodes++
			if m.State == cluster.MemberAlive {
				view.NodesAlive++
			}
		}
		if why := r.admissionRefusal(m); why != "" && m.State == cluster.MemberAlive {
			view.Unfit = append(view.Unfit, "Server "+m.Name+" "+why+".")
		}
	}
	if r.cfg.Server != nil {
		if lost := r.cfg.Server.CAKeyProblem(); lost != "" {
			view.Unfit = append(view.Unfit, lost)
		}
	}
	ids := r.serverIDs(gossiped)
	progress, errs := r.queryProgress(ctx, ids)
	var newest server.Progress
	for _, id := range ids {
		view.Servers = append(view.Servers, r.serverView(id, members, progress, errs))
		c, responded := progress[id]
		view.Epoch = max(view.Epoch, cluster.EpochNumber(c.Known))
		if responded && !c.Leader.IsZero() && (view.Leader.IsZero() || c.Compare(newest) > 0) {
			view.Leader, newest = c.Leader, c
		}
	}
	lists.SortStable(view.Servers, func(a, b api.ServerView) int { return strings.Compare(a.Name, b.Name) })
	return view
}

// serverIDs returns the servers in gossip, the address cache and the Raft configuration, sorted and
// without removed ones.
func (r *Reporter) serverIDs(gossiped []cluster.Member) []cluster.ID {
	ids := r.cfg.Directory.Servers()
	for _, m := range gossiped {
		if m.Server {
			ids = append(ids, m.Node)
		}
	}
	if r.cfg.Server != nil {
		ids = append(ids, r.cfg.Self)
		ids = append(ids, r.cfg.Server.Progress().Seats...)
	}
	lists.Sort(ids, cluster.ID.Compare)
	return slices.DeleteFunc(slices.Compact(ids), r.cfg.Trust.IsRemoved)
}

// queryProgress returns the replication progress of the servers, and the errors of those that did
// not respond.
func (r *Reporter) queryProgress(ctx context.Context, ids []cluster.ID) (map[cluster.ID]server.Progress, map[cluster.ID]error) {
	epoch := uint64(0)
	others := slices.Clone(ids)
	if r.cfg.Server != nil {
		epoch = r.cfg.Server.Epoch()
		others = slices.DeleteFunc(others, func(id cluster.ID) bool { return id == r.cfg.Self })
	}
	progress, errs := server.QueryAllProgress(ctx, r.cfg.Dialer, others, epoch)
	if r.cfg.Server != nil {
		progress[r.cfg.Self] = r.cfg.Server.Progress()
	}
	return progress, errs
}

func (r *Reporter) serverView(id cluster.ID, members map[cluster.ID]cluster.Member, progress map[cluster.ID]server.Progress, errs map[cluster.ID]error) api.ServerView {
	v := api.ServerView{ID: id, Name: r.registeredName(id), Status: "unknown"}
	v.Address, _ = r.cfg.Directory.Address(id)
	if m, known := members[id]; known {
		v.Name, v.Version, v.Restarts, v.Status = m.Name, m.Version, m.Restarting && m.State == cluster.MemberDead, memberStatus[m.State]
		v.Since = m.Since.UTC()
		if m.Left {
			v.Status = "left"
		}
		if m.RPC != "" {
			v.Address = m.RPC
		}
		if m.TLS {
			v.HTTPS = m.HTTP
		}
	}
	if id == r.cfg.Self {
		v.Name, v.Version, v.Address, v.Status = r.cfg.Agent.Name, r.cfg.Version, r.cfg.Advertised.RPC, "alive"
		v.HTTPS = r.cfg.Record().HTTP
	}
	if c, responded := progress[id]; responded {
		v.Copy = c.View()
	} else if err := errs[id]; err != nil {
		v.Err = err.Error()
	}
	return v
}

// admissionRefusal returns why the leader does not admit a server, or "". A client has no state, so it
// knows only of refusals for a lack of authentication.
func (r *Reporter) admissionRefusal(m cluster.Member) string {
	switch {
	case r.cfg.Server != nil:
		return server.AdmissionRefusal(r.cfg.Server.Snapshot(), m)
	case r.cfg.Trust.AuthRequired():
		return server.AuthUnsupportedReason(m)
	}
	return ""
}
