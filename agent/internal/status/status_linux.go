// This file reports the agent's status, members and health.

package status

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/metrics"
	"github.com/cluster/cluster/agent/internal/nodecreds"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/web"
)

// Config lists the sources that a [Reporter] reads.
type Config struct {
	Agent          *config.Agent
	Self           cluster.ID
	Version        string // of this binary
	Dir            datadir.Dir
	Advertised     advertise.Addrs
	Identity       *link.Identity
	Directory      *peers.Directory
	Dialer         *link.Dialer
	Trust          *nodecreds.State
	Record         func() cluster.Record // returns the node's current gossip record
	Conflicts      func() []string
	IngressMetrics func() []figure.Sample

	// Server and JoinPort are nil on a node that is not a server.
	Server   *server.Server
	JoinPort *web.JoinPort

	// Client is nil on a node that runs no allocations, and the two functions are then not called.
	Client      *work.Node
	NodeStatus  func() string // returns the status that the leader last reported for this node
	Eligibility func() string // returns its scheduling eligibility
}

// Reporter answers the status routes. Its methods can be bound to handlers before Init, but not
// called.
type Reporter struct{ cfg Config }

// Init sets the sources.
func (r *Reporter) Init(c Config) { r.cfg = c }

// apiVersion is the Nomad release whose API the agent implements. Tools check it before they use
// newer routes.
const apiVersion = "2.0.6"

// leadership returns the leader as the local server knows it, or the zero value on other nodes.
func (r *Reporter) leadership() server.Leadership {
	if r.cfg.Server == nil {
		return server.Leadership{}
	}
	return r.cfg.Server.Leadership()
}

// Self returns the response of /v1/agent/self.
func (r *Reporter) Self() api.Agent {
	leadership := r.leadership()
	stats := map[string]map[string]string{
		"runtime": {
			"arch": runtime.GOARCH, "version": runtime.Version(), "kernel.name": runtime.GOOS,
			"goroutines": strconv.Itoa(runtime.NumGoroutine()), "max_procs": strconv.Itoa(runtime.GOMAXPROCS(0)),
			"cpu_count": strconv.Itoa(runtime.NumCPU()),
		},
	}
	if r.cfg.Server != nil {
		stats["nomad"] = map[string]string{
			"server": "true", "leader": strconv.FormatBool(leadership.Self), "leader_addr": leadership.Address,
			"bootstrap": strconv.FormatBool(r.cfg.Agent.Bootstrap), "known_regions": "1",
		}
		stats["raft"] = r.cfg.Server.Stats()
	}
	if r.cfg.Client != nil {
		counters := r.cfg.Client.Counters()
		stats["client"] = map[string]string{
			"node_id": r.cfg.Client.ID().String(), "known_servers": strings.Join(peers.ServerList{Directory: r.cfg.Directory}.Addresses(), ","),
			"num_allocations": fmt.Sprint(counters.Living), "heartbeat_ttl": "2s", "last_heartbeat": "0s",
		}
	}
	return api.Agent{
		Config: map[string]any{
			"Name": r.cfg.Agent.Name, "Region": r.cfg.Agent.Region, "Datacenter": r.cfg.Agent.Datacenter, "DataDir": string(r.cfg.Dir),
			"BindAddr": r.cfg.Agent.Bind, "LogLevel": r.cfg.Agent.LogLevel, "DevMode": r.cfg.Agent.Dev,
			"AdvertiseAddrs": map[string]string{"HTTP": r.cfg.Advertised.HTTP, "RPC": r.cfg.Advertised.RPC},
			"Server":         map[string]any{"Enabled": r.cfg.Server != nil, "BootstrapExpect": 1},
			"Client":         map[string]any{"Enabled": r.cfg.Client != nil, "NodeClass": r.cfg.Agent.Client.NodeClass, "Meta": r.cfg.Agent.Client.Meta},
			"ACL":            map[string]any{"Enabled": r.cfg.Trust.AuthRequired()},
			"UI":             map[string]any{"Enabled": true, "ShowCLIHints": true}, // makes Nomad tools print links to the UI
			"Version":        map[string]string{"Version": apiVersion, "Revision": "", "VersionPrerelease": "", "VersionMetadata": "cluster-" + r.cfg.Version},
		},
		Member: r.toAPIMember(r.localMember(), leadership.ID),
		Stats:  stats,
	}
}

// localMember returns this node as gossip has it or soon will.
func (r *Reporter) localMember() cluster.Member {
	return cluster.Member{Record: r.cfg.Record(), State: cluster.MemberAlive}
}

// memberStatus maps member states to their names in the API.
var memberStatus = map[cluster.MemberState]string{cluster.MemberAlive: "alive", cluster.MemberDead: "failed", cluster.MemberLeft: "left"}

// toAPIMember converts a server to its API form.
func (r *Reporter) toAPIMember(m cluster.Member, leader cluster.ID) api.Member {
	host, port, _ := net.SplitHostPort(m.RPC)
	number, _ := strconv.ParseUint(port, 10, 16)
	return api.Member{
		Name: fmt.Sprintf("%s.%s", m.Name, cluster.GlobalRegion), Addr: host, Port: uint16(number), Status: memberStatus[m.State],
		Tags: map[string]string{
			"id": m.Node.String(), "role": "nomad", "region": cluster.GlobalRegion, "dc": m.Datacenter, "build": apiVersion,
			"port": port, "rpc_addr": host, "vsn": "1", "raft_vsn": "3", "bootstrap": "1",
			"leader": strconv.FormatBool(m.Node == leader), "cluster": m.Version,
		},
		ProtocolMin: 1, ProtocolMax: 5, ProtocolCur: 2, DelegateMin: 2, DelegateMax: 5, DelegateCur: 4,
	}
}

// Members returns the response of /v1/agent/members: all known servers.
func (r *Reporter) Members() api.Members {
	members := api.Members{ServerName: r.cfg.Agent.Name, ServerRegion: r.cfg.Agent.Region, ServerDC: r.cfg.Agent.Datacenter, Members: []api.Member{}}
	leader := r.leadership().ID
	gossiped := r.cfg.Directory.Members()
	for _, m := range slices.Concat(gossiped, r.absentServers(gossiped)) {
		if m.Server && !r.cfg.Trust.IsRemoved(m.Node) {
			if m.State == cluster.MemberDead && r.isRemovedFromRaft(m.Node) {
				m.State = cluster.MemberLeft
			}
			members.Members = append(members.Members, r.toAPIMember(m, leader))
		}
	}
	return members
}

// absentServers returns the servers of which gossip has no record, such as one
// that has been down since all nodes restarted.
func (r *Reporter) absentServers(gossiped []cluster.Member) (absent []cluster.Member) {
	for _, id := range r.serverIDs(gossiped) {
		if id == r.cfg.Self || slices.ContainsFunc(gossiped, func(m cluster.Member) bool { return m.Node == id }) {
			continue
		}
		record := cluster.Record{Node: id, Server: true, Name: cmp.Or(r.registeredName(id), id.String())}
		record.RPC, _ = r.cfg.Directory.Address(id)
		_, record.Version = r.cfg.Directory.Understands(id)
		absent = append(absent, cluster.Member{Record: record, State: cluster.MemberDead})
	}
	return absent
}

// registeredName returns a node's name in the local server's state. It returns "" if this agent is
// not a server, or if the node is not a client.
func (r *Reporter) registeredName(id cluster.ID) string {
	if r.cfg.Server != nil {
		if node := r.cfg.Server.Snapshot().Node(id); node != nil {
			return node.Name
		}
	}
	return ""
}

// isRemovedFromRaft reports whether the local server has a Raft configuration that lacks a server.
func (r *Reporter) isRemovedFromRaft(id cluster.ID) bool {
	if r.cfg.Server == nil {
		return false
	}
	config, err := r.cfg.Server.RaftServers()
	return err == nil && len(config.Servers) > 0 && !slices.ContainsFunc(config.Servers, func(s api.RaftServer) bool { return s.ID == id })
}

// Health returns the response of /v1/agent/health.
func (r *Reporter) Health() api.Health {
	var h api.Health
	if r.cfg.Server != nil {
		h.Server = &api.HealthState{OK: true, Message: "ok"}
		if r.leadership().ID.IsZero() {
			h.Server = &api.HealthState{Message: "No cluster leader"}
		}
	}
	if r.cfg.Client != nil {
		h.Client = &api.HealthState{OK: true, Message: "ok"}
		if status := r.cfg.NodeStatus(); status != cluster.NodeStatusReady {
			h.Client = &api.HealthState{Message: "the servers do not consider this node ready"}
		}
	}
	return h
}

// Metrics returns the metrics of the process, the ingress, the server and the client, as far as the
// node has them. Everything that is lost, dropped or retried has a metric.
func (r *Reporter) Metrics() []figure.Sample {
	host := r.cfg.Agent.Name
	samples := slices.Concat(r.cfg.IngressMetrics(), metrics.Runtime(host), metrics.Libraries(host, r.cfg.Server != nil))
	if r.cfg.Server != nil {
		samples = slices.Concat(samples, metrics.Raft(r.cfg.Server.Stats(), host), r.cfg.JoinPort.Metrics())
	}
	if l := r.leadership(); r.cfg.Server != nil && (l.Self || l.ID.IsZero()) { // without a leader, every server reports that
		samples = append(samples, metrics.Problems(r.cfg.Server.Problems())...)
	}
	if r.leadership().Self { // so that a sum over all servers counts each job once
		samples = append(samples, metrics.Replicas(r.cfg.Server.Snapshot())...)
		samples = append(samples, metrics.Jobs(r.cfg.Server.Snapshot(), time.Now(), host)...)
		if health, err := r.cfg.Server.AutopilotHealth(context.Background()); err == nil { // fails only at shutdown
			samples = append(samples, metrics.Autopilot(health, host)...)
		}
	}
	if r.cfg.Client == nil {
		return samples
	}
	return append(samples, metrics.Client(r.cfg.Client, r.cfg.NodeStatus(), r.cfg.Eligibility())...)
}
