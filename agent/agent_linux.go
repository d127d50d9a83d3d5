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

// machineConfig is what a running agent is made of, and the machine as it meets it.
type machineConfig struct {
	agent      config.Agent
	version    string // of this program
	dir        datadir.Dir
	logger     *slog.Logger
	supervisor supervisor
	drivers    map[string]driver.Driver
	otherNames map[string]string          // of drivers that are the same as another
	moving     *drivers.Migration         // nil: no volumes of containers go to another engine
	resolver   *nodedns.ContainerResolver // for containers; nil if no driver has any
	pushed     *imagedist.Distributor     // likewise
	listen     func(network, address string) (net.Listener, error)
	dial       func(ctx context.Context, network, address string) (net.Conn, error) // nil: the machine's network
	packets    gossip.Transport                                                     // nil: the machine's network
	nameless   bool                                                                 // answers no DNS: that takes real sockets
	held       *nodedns.Sockets                                                     // nil: sockets are this process's alone
	parent     int                                                                  // PID of the supervisor; 0: there is none
}

// supervisor is the parent of the tasks, as the agent sees it. (Drivers may know more of it.)
type supervisor interface {
	Mode() supervise.Mode
	// Ready tells it that the agent works.
	Ready(context.Context) error
	// Hear passes on how tasks ended, until ctx ends. Its error says that the supervisor is gone.
	Hear(context.Context) error
}

// running is one agent at work: server and client in one process, joined in memory. Here alone all packages meet.
type running struct {
	machineConfig
	id           cluster.ID
	who          *link.Identity
	port         *link.Port
	told         *advertise.Advertiser
	dialer       *link.Dialer
	transport    *http.Transport // to other nodes, beside the dialer's own: for gossip
	directory    *peers.Directory
	gossip       *gossip.Gossip
	successor    *upgrade.Upgrader
	clones       *clonecheck.Checker
	ousted       atomic.Bool // another machine has this node's ID: it ends without a word
	reachability *reachability.Monitor
	reachNews    chan struct{}        // it changed
	names        *nodedns.Server      // nil with nameless
	server       *server.Server       // nil on a node that is a client alone
	control      *serverclient.Client // nil with -no-client
	strangers    *web.JoinPort        // nil on a node that is a client alone
	trust        trust.State
	status       status.Reporter
	client       *work.Node        // nil with -no-client
	networks     *allocnet.Manager // nil where allocations get none of their own
	doctor       *doctor.Doctor
	overlay      *allocnet.Overlay // between these networks and those of other nodes; nil: there is none
	api          http.Handler
	apiServer    *apiserver.Server
	wayIn        atomic.Pointer[ingressctl.Controller] // nil: people outside are not served here
	inside       *memconn.Listener                     // for the client part
	leaving      chan struct{}                         // closed when the node leaves for good
	left         chan struct{}                         // closed when it has: Run ends
	once         sync.Once                             // closes leaving
	end          sync.Once                             // closes left
	open         []io.Closer                           // what must be closed if openAgent fails
}

// openAgent reads the data directory, takes the ports and prepares all parts. Nothing works before Run.
// The end of ctx ends the search for others with the node's ID.
func openAgent(ctx context.Context, c machineConfig) (_ *running, err error) {
	c.drivers = maps.Clone(c.drivers) // one is added that ends with this agent, and c may make another
	r := &running{machineConfig: c, inside: memconn.Listen("inside"), leaving: make(chan struct{}), left: make(chan struct{}), reachNews: make(chan struct{}, 1)}
	defer func() {
		if err != nil {
			for _, open := range slices.Backward(r.open) {
				open.Close()
			}
		}
	}()
	if r.id, err = c.dir.NodeID(); err != nil {
		return nil, err
	}
	var hasTemplates bool
	if r.agent, hasTemplates, err = c.agent.Expand(advertise.DescribeHost()); err != nil {
		return nil, err
	}
	r.apiServer, err = apiserver.Open(apiserver.Config{
		Agent: &r.agent, Socket: c.dir.Socket(), Listen: c.listen, SupervisorPID: c.parent, Logger: c.logger,
	})
	if err != nil {
		return nil, err
	}
	r.open = append(r.open, closing(r.apiServer.Close))
	r.successor = upgrade.New(upgrade.Config{
		Version: c.version, StateFile: c.dir.Upgrade(), Address: r.apiServer.LocalURL(),
		SupervisorPID: c.parent, Drivers: c.agent.Drivers, Dev: c.agent.Dev,
	})
	openPort := func() error { return r.openPort(&c.agent, hasTemplates) }
	claim := func() error { return r.claimID(ctx) }
	for _, part := range []func() error{r.openIdentity, openPort, claim, r.openGossip, r.openServer, r.openStrangers, r.openClient, r.openNames} {
		if err := part(); err != nil {
			return nil, err
		}
	}
	r.doctor = r.newDoctor()
	r.status.Init(status.Config{
		Agent: &r.agent, Self: r.id, Version: r.version, Dir: r.dir, Advertised: r.told.Addrs, Identity: r.who,
		Directory: r.directory, Dialer: r.dialer, Trust: &r.trust, Record: r.record, Conflicts: r.gossip.Conflicts,
		Server: r.server, JoinPort: r.strangers, Client: r.client, NodeStatus: r.control.Status,
		IngressMetrics: func() []figure.Figure { return r.wayIn.Load().Metrics() },
	})
	return r, nil
}

// closing is what ends a part that was opened and will not run.
type closing func()

// Close ends it.
func (c closing) Close() error {
	c()
	return nil
}

// greet tells people where the agent is.
func (r *running) greet(w io.Writer) {
	fmt.Fprintf(w, "cluster %s, node %s\n", r.version, r.id)
	for _, url := range r.apiServer.LocalURLs() {
		fmt.Fprintf(w, "  API on %s\n", url)
	}
	if r.agent.Remote() {
		fmt.Fprintf(w, "  remote API on https://%s (requires a token)\n", r.told.HTTP)
	}
	fmt.Fprintf(w, "  advertised to other nodes as %s\n", r.told.RPC)
	fmt.Fprintf(w, "  data in %s, tasks tracked by %s\n", r.dir, r.supervisor.Mode())
}

// Run works until ctx ends. Port 4647 and gossip are last: others learn of the end through them.
func (r *running) Run(ctx context.Context) error {
	ctx, stop := context.WithCancel(ctx)
	defer stop()
	wired, cut := context.WithCancel(context.WithoutCancel(ctx))
	defer cut()
	group, wired := errgroup.WithContext(wired)
	defer context.AfterFunc(wired, stop)()
	group.Go(func() error { return named("port 4647", r.port.Run(wired)) })
	group.Go(func() error { return named("gossip", r.gossip.Run(wired)) })
	group.Go(func() error { return r.directory.Run(wired, r.gossip) })
	group.Go(func() error {
		select {
		case <-r.left:
			stop()
		case <-wired.Done():
		}
		return nil
	})
	err := r.runParts(ctx)
	if r.hasLeft() {
		err = errors.Join(err, r.sayGoodbye())
	}
	cut()
	r.dialer.Close()
	r.transport.CloseIdleConnections()
	if r.control != nil {
		r.control.Close()
	}
	return errors.Join(err, group.Wait())
}

// runParts runs everything that needs the wire. The client part ends first, since it speaks to the server; the listeners go
// with that.
func (r *running) runParts(ctx context.Context) error {
	servers, stopServers := context.WithCancel(context.WithoutCancel(ctx))
	defer stopServers()
	group, servers := errgroup.WithContext(servers)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	defer context.AfterFunc(servers, cancel)()
	if r.server != nil {
		group.Go(func() error { return named("server", r.server.Run(servers)) })
	}
	for _, listener := range r.apiServer.Listeners() {
		group.Go(func() error { return r.apiServer.Serve(servers, listener, r.apiServer.Handler(r.api)) })
	}
	if r.apiServer.SocketPending() {
		group.Go(func() error { return r.apiServer.ServeSocket(servers, r.api) })
	}
	group.Go(func() error { return r.apiServer.Serve(servers, r.port.HTTP(), r.peers()) })
	group.Go(func() error { return r.apiServer.Serve(servers, r.inside, r.asSelf(r.api)) })
	if r.names != nil {
		group.Go(func() error {
			r.directory.AwaitKnown(servers, namesPatience) // who asks before is answered then
			return named("DNS", r.names.Run(servers))
		})
	}
	group.Go(func() error {
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		defer context.AfterFunc(servers, cancel)()
		return r.announce(ctx)
	})
	relayed := make(chan struct{}) // closed once this node is no relay any more
	group.Go(func() error { return r.runTrust(servers) })
	group.Go(func() error { return r.told.Watch(servers) })
	if r.networks != nil {
		group.Go(func() error { return r.networks.Run(servers) })
		if r.overlay != nil {
			group.Go(func() error { return r.overlay.Run(servers) })
		}
	}
	group.Go(func() error {
		defer close(relayed)
		if r.overlay != nil {
			r.overlay.RunRelay(ctx)
		}
		return nil
	})
	group.Go(func() error { return r.runIngress(servers) })
	if path := r.agent.Server.ChangeLog; path != "" && r.server != nil {
		group.Go(func() error {
			return auditlog.Run(servers, auditlog.Config{Path: path, MarkFile: r.dir.AuditMark(), Server: r.server, Logger: r.logger})
		})
	}
	if schedule := r.agent.Server.Backup; schedule.Dir != "" && r.server != nil {
		group.Go(func() error {
			return autobackup.RunCluster(servers, autobackup.ClusterConfig{Schedule: schedule, Server: r.server, Version: r.version, Logger: r.logger})
		})
	}
	if r.moving != nil {
		group.Go(func() error { return r.moving.Run(servers) })
	}
	if schedule := r.agent.Client.Backup; schedule.To != "" && r.client != nil {
		group.Go(func() error {
			return autobackup.RunVolumes(servers, autobackup.VolumeConfig{Schedule: schedule, Self: r.id, Node: r.client, API: r.control.API(), Logger: r.logger})
		})
	}
	group.Go(func() error { return r.clones.Watch(servers, r.gossip, r.makeWay) })
	if r.pushed != nil && r.client != nil {
		group.Go(func() error { r.pushed.Run(servers); return nil })
	}
	group.Go(func() error { return r.reachability.WatchInbound(servers) })
	group.Go(func() error { return r.reachability.WatchNAT(servers) })
	if r.server != nil {
		group.Go(func() error { return r.dialer.ServeHidden(servers, r.port.Hidden()) })
	}
	group.Go(func() error {
		defer stopServers()
		err := r.runClient(ctx)
		cancel()
		<-relayed // while networks are kept
		return err
	})
	return group.Wait()
}

func named(part string, err error) error {
	if err != nil {
		return fmt.Errorf("run %s: %w", part, err)
	}
	return nil
}
