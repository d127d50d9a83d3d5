package agent

import (
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"slices"
	"sync"
	"sync/atomic"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/apiserver"
	"github.com/cluster/cluster/agent/internal/auditlog"
	"github.com/cluster/cluster/agent/internal/autobackup"
	"github.com/cluster/cluster/agent/internal/clonecheck"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/doctor"
	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/ingressctl"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/reachability"
	"github.com/cluster/cluster/agent/internal/serverclient"
	"github.com/cluster/cluster/agent/internal/status"
	"github.com/cluster/cluster/agent/internal/trust"
	"github.com/cluster/cluster/agent/internal/upgrade"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/web"
)

// options is what a running agent is made of, and the machine as it meets it.
type options struct {
	cfg             config.Agent
	version         string // of this program
	dir             datadir.Dir
	logger          *slog.Logger
	supervisor      supervisor
	drivers         map[string]driver.Driver
	driverAliases   map[string]string          // of drivers that are the same as another
	engineMigration *drivers.Migration         // nil: no volumes of containers go to another engine
	containerDNS    *nodedns.ContainerResolver // for containers; nil if no driver has any
	images          *imagedist.Distributor     // likewise
	listen          func(network, address string) (net.Listener, error)
	dial            func(ctx context.Context, network, address string) (net.Conn, error) // nil: the machine's network
	gossipTransport gossip.Transport                                                     // nil: the machine's network
	simulated       bool                                                                 // answers no DNS: that takes real sockets
	dnsSockets      *nodedns.Sockets                                                     // nil: sockets are this process's alone
	supervisorPID   int                                                                  // PID of the supervisor; 0: there is none
}

// supervisor is the parent of the tasks, as the agent sees it. (Drivers may know more of it.)
type supervisor interface {
	Mode() supervise.Mode
	// Ready tells it that the agent works.
	Ready(context.Context) error
	// Hear passes on how tasks ended, until ctx ends. Its error says that the supervisor is gone.
	Hear(context.Context) error
}

// agent is one agent at work: server and client in one process, joined in memory. Here alone all packages meet.
type agent struct {
	options
	id            cluster.ID
	identity      *link.Identity
	rpcPort       *link.Port
	advertised    *advertise.Advertiser
	dialer        *link.Dialer
	transport     *http.Transport // to other nodes, beside the dialer's own: for gossip
	directory     *peers.Directory
	gossip        *gossip.Gossip
	upgrader      *upgrade.Upgrader
	clones        *clonecheck.Checker
	displaced     atomic.Bool // another machine has this node's ID: it ends without a word
	reachability  *reachability.Monitor
	recordChanged chan struct{}        // it changed
	dnsServer     *nodedns.Server      // nil with nameless
	server        *server.Server       // nil on a node that is a client alone
	serverClient  *serverclient.Client // nil with -no-client
	joinPort      *web.JoinPort        // nil on a node that is a client alone
	trust         trust.State
	status        status.Reporter
	client        *work.Node        // nil with -no-client
	networks      *allocnet.Manager // nil where allocations get none of their own
	doctor        *doctor.Doctor
	overlay       *allocnet.Overlay // between these networks and those of other nodes; nil: there is none
	api           http.Handler
	apiServer     *apiserver.Server
	ingress       atomic.Pointer[ingressctl.Controller] // nil: people outside are not served here
	localListener *memconn.Listener                     // for the client part
	leaving       chan struct{}                         // closed when the node leaves for good
	left          chan struct{}                         // closed when it has: Run ends
	leavingOnce   sync.Once                             // closes leaving
	leftOnce      sync.Once                             // closes left
	closers       []io.Closer                           // what must be closed if openAgent fails
}

// openAgent reads the data directory, takes the ports and prepares all parts. Nothing works before Run.
// The end of ctx ends the search for others with the node's ID.
func openAgent(ctx context.Context, opts options) (_ *agent, err error) {
	opts.drivers = maps.Clone(opts.drivers) // one is added that ends with this agent, and c may make another
	a := &agent{options: opts, localListener: memconn.Listen("inside"), leaving: make(chan struct{}), left: make(chan struct{}), recordChanged: make(chan struct{}, 1)}
	defer func() {
		if err != nil {
			for _, closer := range slices.Backward(a.closers) {
				closer.Close()
			}
		}
	}()
	if a.id, err = opts.dir.NodeID(); err != nil {
		return nil, err
	}
	var hasTemplates bool
	if a.cfg, hasTemplates, err = opts.cfg.Expand(advertise.DescribeHost()); err != nil {
		return nil, err
	}
	a.apiServer, err = apiserver.Open(apiserver.Config{
		Agent: &a.cfg, Socket: opts.dir.Socket(), Listen: opts.listen, SupervisorPID: opts.supervisorPID, Logger: opts.logger,
	})
	if err != nil {
		return nil, err
	}
	a.closers = append(a.closers, closerFunc(a.apiServer.Close))
	a.upgrader = upgrade.New(upgrade.Config{
		Version: opts.version, StateFile: opts.dir.Upgrade(), Address: a.apiServer.LocalURL(),
		SupervisorPID: opts.supervisorPID, Drivers: opts.cfg.Drivers, Dev: opts.cfg.Dev,
	})
	openPort := func() error { return a.openRPC(&opts.cfg, hasTemplates) }
	claim := func() error { return a.claimID(ctx) }
	for _, open := range []func() error{a.openIdentity, openPort, claim, a.openGossip, a.openServer, a.openJoinPort, a.openClient, a.openDNS} {
		if err := open(); err != nil {
			return nil, err
		}
	}
	a.doctor = a.newDoctor()
	a.status.Init(status.Config{
		Agent: &a.cfg, Self: a.id, Version: a.version, Dir: a.dir, Advertised: a.advertised.Addrs, Identity: a.identity,
		Directory: a.directory, Dialer: a.dialer, Trust: &a.trust, Record: a.gossipRecord, Conflicts: a.gossip.Conflicts,
		Server: a.server, JoinPort: a.joinPort, Client: a.client, NodeStatus: a.serverClient.Status,
		IngressMetrics: func() []figure.Figure { return a.ingress.Load().Metrics() },
	})
	return a, nil
}

// closerFunc is what ends a part that was opened and will not run.
type closerFunc func()

// Close ends it.
func (f closerFunc) Close() error {
	f()
	return nil
}

// printBanner tells people where the agent is.
func (a *agent) printBanner(w io.Writer) {
	fmt.Fprintf(w, "cluster %s, node %s\n", a.version, a.id)
	for _, url := range a.apiServer.LocalURLs() {
		fmt.Fprintf(w, "  API on %s\n", url)
	}
	if a.cfg.Remote() {
		fmt.Fprintf(w, "  remote API on https://%s (requires a token)\n", a.advertised.HTTP)
	}
	fmt.Fprintf(w, "  advertised to other nodes as %s\n", a.advertised.RPC)
	fmt.Fprintf(w, "  data in %s, tasks tracked by %s\n", a.dir, a.supervisor.Mode())
}

// Run works until ctx ends. Port 4647 and gossip are last: others learn of the end through them.
func (a *agent) Run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	networkCtx, stopNetwork := context.WithCancel(context.WithoutCancel(ctx))
	defer stopNetwork()
	group, networkCtx := errgroup.WithContext(networkCtx)
	defer context.AfterFunc(networkCtx, stop)()
	group.Go(func() error { return wrapRunError("port 4647", a.rpcPort.Run(networkCtx)) })
	group.Go(func() error { return wrapRunError("gossip", a.gossip.Run(networkCtx)) })
	group.Go(func() error { return a.directory.Run(networkCtx, a.gossip) })
	group.Go(func() error {
		select {
		case <-a.left:
			stop()
		case <-networkCtx.Done():
		}
		return nil
	})
	err := a.runComponents(ctx)
	if a.hasLeft() {
		err = errors.Join(err, a.leaveGossip())
	}
	stopNetwork()
	a.dialer.Close()
	a.transport.CloseIdleConnections()
	if a.serverClient != nil {
		a.serverClient.Close()
	}
	return errors.Join(err, group.Wait())
}

// runComponents runs everything that needs the wire. The client part ends first, since it speaks to the server; the listeners go
// with that.
func (a *agent) runComponents(ctx context.Context) error {
	serverCtx, stopServers := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServers()
	group, serverCtx := errgroup.WithContext(serverCtx)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(serverCtx, cancel)()
	if a.server != nil {
		group.Go(func() error { return wrapRunError("server", a.server.Run(serverCtx)) })
	}
	for _, listener := range a.apiServer.Listeners() {
		group.Go(func() error { return a.apiServer.Serve(serverCtx, listener, a.apiServer.Handler(a.api)) })
	}
	if a.apiServer.SocketPending() {
		group.Go(func() error { return a.apiServer.ServeSocket(serverCtx, a.api) })
	}
	group.Go(func() error { return a.apiServer.Serve(serverCtx, a.rpcPort.HTTP(), a.peerHandler()) })
	group.Go(func() error { return a.apiServer.Serve(serverCtx, a.localListener, a.asSelf(a.api)) })
	if a.dnsServer != nil {
		group.Go(func() error {
			a.directory.AwaitKnown(serverCtx, dnsStartupTimeout) // who asks before is answered then
			return wrapRunError("DNS", a.dnsServer.Run(serverCtx))
		})
	}
	group.Go(func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(serverCtx, cancel)()
		return a.publishRecord(ctx)
	})
	relayDone := make(chan struct{}) // closed once this node is no relay any more
	group.Go(func() error { return a.runCredentials(serverCtx) })
	group.Go(func() error { return a.advertised.Watch(serverCtx) })
	if a.networks != nil {
		group.Go(func() error { return a.networks.Run(serverCtx) })
		if a.overlay != nil {
			group.Go(func() error { return a.overlay.Run(serverCtx) })
		}
	}
	group.Go(func() error {
		defer close(relayDone)
		if a.overlay != nil {
			a.overlay.RunRelay(ctx)
		}
		return nil
	})
	group.Go(func() error { return a.runIngress(serverCtx) })
	if path := a.cfg.Server.ChangeLog; path != "" && a.server != nil {
		group.Go(func() error {
			return auditlog.Run(serverCtx, auditlog.Config{Path: path, MarkFile: a.dir.AuditMark(), Server: a.server, Logger: a.logger})
		})
	}
	if schedule := a.cfg.Server.Backup; schedule.Dir != "" && a.server != nil {
		group.Go(func() error {
			return autobackup.RunCluster(serverCtx, autobackup.ClusterConfig{Schedule: schedule, Server: a.server, Version: a.version, Logger: a.logger})
		})
	}
	if a.engineMigration != nil {
		group.Go(func() error { return a.engineMigration.Run(serverCtx) })
	}
	if schedule := a.cfg.Client.Backup; schedule.To != "" && a.client != nil {
		group.Go(func() error {
			return autobackup.RunVolumes(serverCtx, autobackup.VolumeConfig{Schedule: schedule, Self: a.id, Node: a.client, API: a.serverClient.API(), Logger: a.logger})
		})
	}
	group.Go(func() error { return a.clones.Watch(serverCtx, a.gossip, a.yieldID) })
	if a.images != nil && a.client != nil {
		group.Go(func() error { a.images.Run(serverCtx); return nil })
	}
	group.Go(func() error { return a.reachability.WatchInbound(serverCtx) })
	group.Go(func() error { return a.reachability.WatchNAT(serverCtx) })
	if a.server != nil {
		group.Go(func() error { return a.dialer.ServeHidden(serverCtx, a.rpcPort.Hidden()) })
	}
	group.Go(func() error {
		defer stopServers()
		err := a.runClient(ctx)
		cancel()
		<-relayDone // while networks are kept
		return err
	})
	return group.Wait()
}

func wrapRunError(component string, err error) error {
	if err != nil {
		return fmt.Errorf("run %s: %w", component, err)
	}
	return nil
}
