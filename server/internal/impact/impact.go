// Package impact predicts what the loss or the drain of a node would stop. It changes nothing, and
// works on any server.
//
// It has no placement rules of its own. It marks the node down in a fork of the state, and runs the
// scheduler and the policies for replicated and shared volumes on the fork until nothing changes
// (simulate.go). It then compares the allocations before and after (services.go). Only what the leader
// does not decide is added here: the quorum, the ingress, pushed images and dependencies.
//
// The prediction assumes that a replacement starts once it is placed. It knows nothing of registries,
// and of dependencies that no file declares.
package impact

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/state"
	"github.com/cluster/cluster/server/vars"
)

// maxWork limits the nodes times the running allocations in [OfAllNodes]. Both its time and the size
// of its result grow with that product.
const maxWork = 100_000

// Input is everything that a prediction depends on.
type Input struct {
	Now      time.Time
	Snapshot *state.Snapshot
	Peers    []api.RaftServer
	Members  map[cluster.ID]cluster.Member // nil without gossip
	// Understood returns nil if all servers support the command kind.
	Understood func(state.Kind) error
	Open       vars.Open    // decrypts the records of projects
	Logger     *slog.Logger // for bugs of the scheduler
}

// predictor holds what the predictions for all nodes have in common.
type predictor struct {
	Input
	services       []*service
	dependencies   *dependencyGraph
	managedVolumes map[volumeName]*cluster.Volume        // the replicated and the shared ones
	soleImages     map[cluster.ID][]*cluster.PushedImage // by the only live node that stores them
}

// volumeName identifies a replicated or shared volume, whose name is unique in its namespace.
type volumeName struct{ namespace, name string }

func newPredictor(in Input) *predictor {
	p := &predictor{Input: in, services: runningServices(in.Snapshot), soleImages: imagesBySoleHolder(in.Snapshot),
		managedVolumes: map[volumeName]*cluster.Volume{}}
	p.dependencies = newDependencyGraph(in, p.services)
	for v := range in.Snapshot.Volumes(cluster.AllNamespaces) {
		if v.Replication != nil || v.Share != nil {
			p.managedVolumes[volumeName{v.Namespace, v.Name}] = v
		}
	}
	understood := map[state.Kind]error{} // each plan asks, and the answer reads the Raft configuration
	p.Understood = func(kind state.Kind) error {
		if _, known := understood[kind]; !known {
			understood[kind] = in.Understood(kind)
		}
		return understood[kind]
	}
	return p
}

// host is a node that is up: a client, a server or both.
type host struct {
	id   cluster.ID
	name string
}

// liveHosts returns the nodes that are up, by name. Servers without a client are not in the state.
func (in Input) liveHosts() (all []host) {
	for n := range in.Snapshot.Nodes() {
		if n.Alive() {
			all = append(all, host{n.ID, n.Name})
		}
	}
	for _, peer := range in.Peers {
		if in.Snapshot.Node(peer.ID) == nil && in.isUp(peer.ID) {
			all = append(all, host{peer.ID, cmp.Or(in.Members[peer.ID].Name, peer.Node, peer.ID.Short())})
		}
	}
	lists.Sort(all, func(a, b host) int { return cmp.Or(strings.Compare(a.name, b.name), a.id.Compare(b.id)) })
	return all
}

// isUp reports whether gossip has the node as alive. Without gossip, all are.
func (in Input) isUp(id cluster.ID) bool {
	return in.Members == nil || in.Members[id].State == cluster.MemberAlive
}

// OfAllNodes predicts the loss of each node that is up, in the order of their names. The error has
// CodeTooLarge if the cluster is too large for that.
func OfAllNodes(ctx context.Context, in Input) ([]api.NodeImpact, error) {
	hosts, running := in.liveHosts(), 0
	for a := range in.Snapshot.Allocs() {
		if !isRunning(in.Snapshot, a) {
			continue
		}
		if running++; running*len(hosts) > maxWork {
			return nil, cluster.Errorf(cluster.CodeTooLarge, "predict the loss of all %d nodes: at that number, the limit is %d running allocations: "+
				"select one node with `cluster node impact NODE`", len(hosts), maxWork/len(hosts))
		}
	}
	p, all := newPredictor(in), []api.NodeImpact{}
	for _, h := range hosts {
		one, err := p.predict(ctx, h, false)
		if err != nil {
			return nil, err
		}
		all = append(all, one)
	}
	return all, nil
}

// OfNode predicts the loss of a node, or its drain at the deadline. The list is empty if the node is
// not up.
func OfNode(ctx context.Context, in Input, id cluster.ID, drain bool) ([]api.NodeImpact, error) {
	hosts := in.liveHosts()
	i := slices.IndexFunc(hosts, func(h host) bool { return h.id == id })
	if i < 0 {
		if in.Snapshot.Node(id) == nil && !slices.ContainsFunc(in.Peers, func(p api.RaftServer) bool { return p.ID == id }) {
			return nil, cluster.Errorf(cluster.CodeNotFound, "node not found")
		}
		return []api.NodeImpact{}, nil
	}
	one, err := newPredictor(in).predict(ctx, hosts[i], drain)
	if err != nil {
		return nil, err
	}
	return []api.NodeImpact{one}, nil
}

func (p *predictor) predict(ctx context.Context, h host, drain bool) (api.NodeImpact, error) {
	out := api.NodeImpact{NodeID: h.id, Node: h.name, Quorum: p.quorumImpact(h, drain), Ingress: p.ingressImpact(h, drain)}
	s := &scenario{predictor: p, host: h, drain: drain, leaderless: out.Quorum != nil && out.Quorum.Lost}
	if err := s.simulate(ctx); err != nil {
		return out, fmt.Errorf("predict the impact of node %s: %w", h.name, err)
	}
	out.Services = s.serviceImpacts()
	if !drain {
		out.Volumes = p.lostVolumes(h)
	}
	out.Outage = s.leaderless || out.Ingress != nil && out.Ingress.Lost ||
		slices.ContainsFunc(out.Services, func(s api.ServiceImpact) bool { return s.Outcome == api.OutcomeStaysDown })
	return out, nil
}

// command returns a command line for a job or volume.
func command(verb, namespace, name string) string {
	if namespace != cluster.DefaultNamespace {
		verb += " -namespace=" + cluster.ShellWord(namespace)
	}
	return "cluster " + verb + " " + cluster.ShellWord(name)
}
