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
	"github.com/cluster/cluster/server/web"
)

func (r *running) openServer() (err error) {
	if r.who.Role() != pki.RoleServer {
		r.api = serverproxy.New(serverproxy.Config{Self: r.id, Directory: r.directory, Dialer: r.dialer, Local: web.Config{
			ID: r.id, Reach: r.reach, Logger: r.logger, Version: r.version,
			Self: r.status.Self, Members: r.status.Members, Health: r.status.Health, Figures: r.status.Metrics, Cluster: r.status.Cluster, Leave: r.leave,
		}})
		return nil
	}
	if err := os.MkdirAll(r.dir.Server(), 0o700); err != nil {
		return fmt.Errorf("create server directory: %w", err)
	}
	r.server, err = server.Open(server.Config{
		Dir: r.dir.Server(), Identity: r.who, Name: r.agent.Name, Bootstrap: r.agent.Bootstrap, Closed: r.agent.ACL.Enabled != config.RoleOff, Gossip: r.directory.GossipAddress,
		Raft: r.port.Raft(), Beats: r.port.Beats(), Dialer: r.dialer, Advertise: r.told.RPC, Members: r.directory, Logger: r.logger,
		Remembered: r.directory.Servers(), NewestEpoch: r.directory.NewestEpoch, TrackedVersions: r.agent.Server.TrackedVersions,
		Measure: r.measure, Count: r.countAsked, Services: func(host string) []netip.AddrPort { return nodedns.ResolveService(r.directory.Catalog(), host) },
	})
	if err != nil {
		return err
	}
	r.open = append(r.open, closing(func() {
		ended, end := context.WithCancel(context.Background())
		end()
		r.server.Run(ended) // which closes what it has open
	}))
	r.trust.SetServer(r.server)
	r.apiServer.UseCA(r.server.Site, r.told.RPC, r.told.HTTP)
	r.api = web.NewHandler(web.Config{
		ID: r.id, Core: r.server, Keeper: r.server, Reach: r.reach, Logger: r.logger, Version: r.version,
		Self: r.status.Self, Members: r.status.Members, Health: r.status.Health, Figures: r.status.Metrics, Cluster: r.status.Cluster, Leave: r.leave,
		Another:   peers.NewServerPicker(r.directory, r.dialer).PickAnother,
		Issuer:    strings.TrimSuffix(r.agent.Server.OIDCIssuer, "/"),
		MaxSource: r.agent.Server.SourceSize(), CheckTasks: func(job *cluster.Job) web.TaskFaults { return CheckTasks(job, r.agent.Drivers) },
	})
	return nil
}

// openStrangers prepares the port for nodes that want to join.
func (r *running) openStrangers() error {
	if r.server != nil {
		r.strangers = web.NewJoinPort(web.JoinPortConfig{Listener: r.port.Join(), Identity: r.who, API: r.api, Logger: r.logger})
	}
	return nil
}

// measure asks the node of an allocation what its tasks use, for this server.
func (r *running) measure(ctx context.Context, a *cluster.Allocation) (use cluster.AllocResourceUsage, err error) {
	err = web.AskNode(ctx, r.id, a.NodeID, r.reach, http.MethodGet, api.AllocStats.URL(a.ID.String()), nil, &use)
	return use, err
}

// countAsked asks the ingress of a node what people have asked for there, for this server.
func (r *running) countAsked(ctx context.Context, node cluster.ID) (count cluster.IngressCount, err error) {
	err = web.AskNode(ctx, r.id, node, r.reach, http.MethodGet, api.IngressCount.Path, nil, &count)
	return count, err
}
