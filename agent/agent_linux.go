// This file defines the agent type, its start-up order and its shutdown order.

package agent

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"net"
	"net/http"
	"os"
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
	"github.com/cluster/cluster/agent/internal/backendcheck"
	"github.com/cluster/cluster/agent/internal/builder"
	"github.com/cluster/cluster/agent/internal/clonecheck"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/drivers"
	"github.com/cluster/cluster/agent/internal/faults"
	"github.com/cluster/cluster/agent/internal/faultwatch"
	"github.com/cluster/cluster/agent/internal/hostfacts"
	"github.com/cluster/cluster/agent/internal/hostreboot"
	"github.com/cluster/cluster/agent/internal/imagedist"
	"github.com/cluster/cluster/agent/internal/ingressctl"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/agent/internal/metricarchive"
	"github.com/cluster/cluster/agent/internal/metrics"
	"github.com/cluster/cluster/agent/internal/netdoctor"
	"github.com/cluster/cluster/agent/internal/nodecreds"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/projectdriver"
	"github.com/cluster/cluster/agent/internal/reachability"
	"github.com/cluster/cluster/agent/internal/serverclient"
	"github.com/cluster/cluster/agent/internal/status"
	"github.com/cluster/cluster/agent/internal/storage/autobackup"
	"github.com/cluster/cluster/agent/internal/storage/replica"
	"github.com/cluster/cluster/agent/internal/storage/shares"
	"github.com/cluster/cluster/agent/internal/upgrade"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/files/bootid"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/web"
)

// options holds the configuration and the dependencies of an agent. Tests replace the dependencies
// with in-memory versions.
type options struct {
	cfg     config.Agent
	version string // of this binary
	dir     datadir.Dir
	logger  *slog.Logger

	supervisor    supervisor
	supervisorPID int              // 0 if there is no supervisor
	dnsSockets    *nodedns.Sockets // nil if no supervisor holds sockets across restarts

	drivers         map[string]driver.Driver
	driverAliases   map[string]string          // maps an alias to the name of its driver
	engineMigration *drivers.Migration         // nil unless container volumes are being copied
	containerDNS    *nodedns.ContainerResolver // nil if no driver runs containers
	builder         *builder.Driver            // nil if the node has no such driver
	projects        *projectdriver.Driver      // likewise
	images          *imagedist.Distributor     // nil if no driver runs containers
	standby         *imagedist.Standby         // likewise

	// The network. If dial or gossipTransport is nil, the host's is used.
	listen          func(network, address string) (net.Listener, error)
	dial            func(ctx context.Context, network, address string) (net.Conn, error)
	gossipTransport gossip.Transport
	simulated       bool // no DNS, allocation networks, task API or disk checks, which need the real host
}

// supervisor is the agent's view of the parent process of all tasks.
type supervisor interface {
	Mode() supervise.Mode
	// Ready reports that the agent has started.
	Ready(context.Context) error
	// ForwardExits forwards task exits to the drivers until ctx is done. An error means that the
	// supervisor is gone.
	ForwardExits(context.Context) error
}

// agent is a running node. It holds the components and connects them. Server and client share one
// process and communicate in memory.
type agent struct {
	options
	id       cluster.ID
	identity *link.Identity
	trust    nodecreds.State
	clock    *hostclock.Clock

	// Communication with other nodes.
	rpcPort       *link.Mux
	advertised    *advertise.Advertiser
	dialer        *link.Dialer
	transport     *http.Transport // for gossip and images; separate from the dialer's own
	directory     *peers.Directory
	gossip        *gossip.Gossip
	recordChanged chan struct{} // signals that the gossip record must be republished
	reachability  *reachability.Monitor
	clones        *clonecheck.Checker

	// The API.
	api           http.Handler
	apiServer     *apiserver.Server
	localListener *memconn.Listener // serves the API to the components of this process
	status        status.Reporter
	upgrader      *upgrade.Upgrader
	rebooter      *hostreboot.Rebooter
	doctor        *netdoctor.Doctor
	facts         *hostfacts.Collector
	faults        faults.Monitor
	hostChecks    faultwatch.Watcher
	backups       autobackup.Tracker

	// The server. Both are nil on a client-only node.
	server   *server.Server
	joinPort *web.JoinPort

	// The client. Both are nil with -no-client.
	client       *work.Node
	serverClient *serverclient.Client

	replicas         *replica.Manager      // nil without a client, or if simulated
	shares           *shares.Manager       // likewise
	volumeOperations autobackup.Operations // requested backups and restores
	restic           *autobackup.Restic

	metricArchive *metricarchive.Recorder // nil without a client

	// Networking for tasks.
	dnsServer *nodedns.Server   // nil if simulated
	networks  *allocnet.Manager // nil if allocation networks are unavailable
	overlay   *allocnet.Overlay // nil without networks or a real supervisor
	ingress   *ingressctl.Manager

	// Lifecycle.
	leaving     chan struct{} // closed when the node starts to leave the cluster
	left        chan struct{} // closed when it has left; Run then returns
	leavingOnce sync.Once
	leftOnce    sync.Once
	displaced   atomic.Bool // another host has this node's ID: exit without gossiping
	closers     []io.Closer // closed in reverse order if openAgent fails
}

// openAgent reads the data directory, opens the ports and prepares all components. Nothing runs
// until Run is called. ctx only cancels the check for a duplicate node ID.
func openAgent(ctx context.Context, opts options) (_ *agent, err error) {
	metrics.CollectLibraries()
	opts.drivers = maps.Clone(opts.drivers) // openRPC adds a driver that is bound to this agent, and opts may be reused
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
	a.clock = hostclock.Open(hostclock.Config{Path: opts.dir.Clock(), Logger: opts.logger})
	a.restic = autobackup.OpenRestic(opts.dir.Volumes(), opts.logger)
	var hasTemplates bool
	if a.cfg, hasTemplates, err = opts.cfg.Expand(advertise.DescribeHost()); err != nil {
		return nil, err
	}
	a.ingress = ingressctl.NewManager(&a.cfg, opts.dir.Ingress(), opts.logger)
	a.apiServer, err = apiserver.Open(apiserver.Config{
		Agent: &a.cfg, Socket: opts.dir.Socket(), Listen: opts.listen, SupervisorPID: opts.supervisorPID, Clock: a.clock, Logger: opts.logger,
	})
	if err != nil {
		return nil, err
	}
	a.closers = append(a.closers, closerFunc(a.apiServer.Close))
	a.upgrader = upgrade.New(upgrade.Config{
		Version: opts.version, StateFile: opts.dir.Upgrade(), Address: a.apiServer.LocalURL(),
		SupervisorPID: opts.supervisorPID, Drivers: opts.cfg.Drivers, Dev: opts.cfg.Dev,
		StateFormat: func() int {
			if a.server == nil {
				return 0
			}
			return a.server.Snapshot().Format(a.server.StoresTypedFields())
		},
	})
	a.rebooter = hostreboot.New(cmp.Or(os.Getenv(envBootID), bootid.Current()), opts.supervisorPID, opts.logger)
	openPort := func() error { return a.openRPC(&opts.cfg, hasTemplates) }
	claim := func() error { return a.claimID(ctx) }
	for _, open := range []func() error{a.openIdentity, openPort, claim, a.openGossip, a.openServer, a.openJoinPort, a.openClient, a.openDNS} {
		if err := open(); err != nil {
			return nil, err
		}
	}
	a.doctor, a.facts = a.newDoctor(), a.newFactCollector()
	a.status.Init(status.Config{
		Agent: &a.cfg, Self: a.id, Version: a.version, Dir: a.dir, Advertised: a.advertised.Addrs, Identity: a.identity,
		Directory: a.directory, Dialer: a.dialer, Trust: &a.trust, Record: a.gossipRecord, Conflicts: a.gossip.Conflicts,
		Server: a.server, JoinPort: a.joinPort, Client: a.client, NodeStatus: a.serverClient.Status, Eligibility: a.serverClient.Eligibility,
		IngressMetrics: func() []figure.Sample { return a.ingress.Controller().Metrics() },
	})
	return a, nil
}

// closerFunc releases a component that was opened but will not run.
type closerFunc func()

// Close implements io.Closer.
func (f closerFunc) Close() error {
	f()
	return nil
}

// printBanner prints the agent's addresses and data directory.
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

// Run runs the agent until ctx is done, the node leaves, or a component fails. The RPC port and
// gossip stop last, because other nodes learn of the shutdown through them.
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

// runComponents runs everything that depends on the RPC port and gossip. The client stops first
// because it uses the server. The server and the listeners stop after it.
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
			a.directory.AwaitKnown(serverCtx, dnsStartupTimeout) // earlier queries wait in the socket
			return wrapRunError("DNS", a.dnsServer.Run(serverCtx))
		})
	}
	group.Go(func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(serverCtx, cancel)()
		return a.publishRecord(ctx)
	})
	relayDone := make(chan struct{}) // closed when the relay has stopped
	group.Go(func() error { return a.runCredentials(serverCtx) })
	group.Go(func() error { a.clock.Run(serverCtx); return nil })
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
	a.startIngress(serverCtx, group.Go)
	if path := a.cfg.Server.ChangeLog; path != "" && a.server != nil {
		group.Go(func() error {
			return auditlog.Run(serverCtx, auditlog.Config{Path: path, MarkFile: a.dir.AuditMark(), Server: a.server, Logger: a.logger})
		})
	}
	if schedule := a.cfg.Server.Backup; schedule.Dir != "" && a.server != nil {
		group.Go(func() error {
			return autobackup.RunCluster(serverCtx, autobackup.ClusterConfig{Schedule: schedule, Server: a.server, Version: a.version, Tracker: &a.backups, Clock: a.clock, Logger: a.logger})
		})
	}
	if a.server != nil {
		group.Go(func() error {
			return autobackup.RunSnapshotPolicy(serverCtx, autobackup.SnapshotConfig{
				Server: a.server, Cluster: a.identity.Cluster(), Version: a.version, Tracker: &a.backups, Clock: a.clock, Logger: a.logger})
		})
	}
	if a.engineMigration != nil {
		group.Go(func() error { return a.engineMigration.Run(serverCtx) })
	}
	if schedule := a.cfg.Client.Backup; a.client != nil {
		group.Go(func() error {
			return autobackup.RunVolumes(serverCtx, autobackup.VolumeConfig{Schedule: schedule, Operations: &a.volumeOperations, Restic: a.restic, Self: a.id, Node: a.client, API: a.serverClient.API(), Tracker: &a.backups, Clock: a.clock, Logger: a.logger})
		})
	}
	if !a.simulated {
		group.Go(func() error { return a.watchFaults(serverCtx) })
		checks := a.facts.Checks()
		if a.standby.Enabled() && a.client != nil {
			checks = append(checks, a.standby.Faults)
			group.Go(func() error { a.standby.Run(serverCtx, a.client); return nil })
		}
		if a.client != nil { // last, because its faults can be many
			checks = append(checks, backendcheck.New(backendcheck.Config{Self: a.id, Catalog: a.directory.Catalog,
				Networks: a.client.AllocNetworks, Listeners: backendcheck.Listeners, Dial: backendcheck.Dial}).Faults)
		}
		group.Go(func() error { a.hostChecks.Run(serverCtx, checks, a.recordChanged); return nil })
	}
	group.Go(func() error { return a.clones.Watch(serverCtx, a.gossip, a.yieldID) })
	if a.images != nil && a.client != nil {
		group.Go(func() error { a.images.Run(serverCtx); return nil })
	}
	group.Go(func() error { return a.reachability.WatchInbound(serverCtx) })
	group.Go(func() error { return a.reachability.WatchNAT(serverCtx) })
	if a.server != nil {
		group.Go(func() error { return a.dialer.ServeReverseConns(serverCtx, a.rpcPort.ReverseConns()) })
	}
	group.Go(func() error {
		defer stopServers()
		err := a.runClient(ctx)
		cancel()
		<-relayDone // the relay needs the networks to clean up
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
