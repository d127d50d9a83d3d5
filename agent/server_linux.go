// This file wires up the server and the API handler.

package agent

import (
	"context"
	"fmt"
	"net/http"
	"net/netip"
	"os"
	"strings"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/serverproxy"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/pki"
	"github.com/cluster/cluster/server/planner"
	"github.com/cluster/cluster/server/web"
)

func (a *agent) openServer() (err error) {
	servers := peers.ServerList{Directory: a.directory, Dialer: a.dialer}
	if a.identity.Role() != pki.RoleServer {
		a.api = serverproxy.New(serverproxy.Config{Self: a.id, Directory: a.directory, Dialer: a.dialer, Leader: a.heartbeatLeader, Local: web.Config{
			ID: a.id, Reach: a.routeToNode, Logger: a.logger, Version: a.version,
			Self: a.status.Self, Members: a.status.Members, Health: a.status.Health, Figures: a.status.Metrics, Cluster: a.status.Cluster, Leave: a.leave,
			Servers: servers,
		}})
		return nil
	}
	if err := os.MkdirAll(a.dir.Server(), 0o700); err != nil {
		return fmt.Errorf("create server directory: %w", err)
	}
	a.server, err = server.Open(server.Config{
		Dir: a.dir.Server(), Identity: a.identity, Name: a.cfg.Name, Bootstrap: a.cfg.Bootstrap, Closed: a.cfg.ACL.Enabled != config.RoleOff, Gossip: a.directory.GossipAddress,
		Raft: a.rpcPort.Raft(), Beats: a.rpcPort.Heartbeats(), Dialer: a.dialer, Advertise: a.advertised.RPC, Members: a.directory, Clock: a.clock, Logger: a.logger,
		Remembered: a.directory.Servers(), NewestEpoch: a.directory.NewestEpoch, TrackedVersions: a.cfg.Server.TrackedVersions,
		Prometheus: planner.PrometheusAccess(a.cfg.Server.Prometheus), CallNode: a.callNode,
		Measure: a.allocUsage, Count: a.ingressCount, Services: func(host string) []netip.AddrPort { return nodedns.ResolveService(a.directory.Catalog(), host) },
	})
	if err != nil {
		return err
	}
	a.closers = append(a.closers, closerFunc(func() {
		canceled, cancel := context.WithCancel(context.Background())
		cancel()
		a.server.Run(canceled) // returns at once and closes its files
	}))
	a.trust.SetServer(a.server)
	a.apiServer.UseCA(a.server.IssueAPICert, a.advertised.RPC, a.advertised.HTTP)
	a.api = web.NewHandler(web.Config{
		ID: a.id, Core: a.server, Keeper: a.server, Reach: a.routeToNode, Logger: a.logger, Version: a.version,
		Self: a.status.Self, Members: a.status.Members, Health: a.status.Health, Figures: a.status.Metrics, Cluster: a.status.Cluster, Leave: a.leave,
		Servers:   servers,
		Another:   peers.NewServerPicker(a.directory, a.dialer).PickAnother,
		Issuer:    strings.TrimSuffix(a.cfg.Server.OIDCIssuer, "/"),
		MaxSource: a.cfg.Server.SourceSize(), CheckTasks: func(job *cluster.Job) web.TaskProblems { return CheckTasks(job, a.cfg.Drivers) },
	})
	return nil
}

// heartbeatLeader returns the leader that this node's heartbeats reach directly, or zero.
func (a *agent) heartbeatLeader() cluster.ID {
	if a.serverClient == nil {
		return cluster.ID{}
	}
	return a.serverClient.Leader()
}

// openJoinPort prepares a server's endpoint for joining nodes.
func (a *agent) openJoinPort() error {
	if a.server != nil {
		a.joinPort = web.NewJoinPort(web.JoinPortConfig{Listener: a.rpcPort.Join(), Identity: a.identity, API: a.api, Logger: a.logger})
	}
	return nil
}

// allocUsage fetches an allocation's resource usage from its node, for the local server.
func (a *agent) allocUsage(ctx context.Context, alloc *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
	err = a.callNode(ctx, alloc.NodeID, http.MethodGet, api.AllocStats.URL(alloc.ID.String()), nil, &use)
	return use, err
}

// ingressCount fetches the request counts of a node's ingress, for the local server.
func (a *agent) ingressCount(ctx context.Context, node cluster.ID) (count cluster.IngressCount, err error) {
	err = a.callNode(ctx, node, http.MethodGet, api.IngressCount.Path, nil, &count)
	return count, err
}

func (a *agent) callNode(ctx context.Context, node cluster.ID, method, url string, body []byte, out any) error {
	return web.CallNode(ctx, a.id, node, a.routeToNode, method, url, body, out)
}
