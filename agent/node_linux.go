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
	"net/netip"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/agent/artifact"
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
	"github.com/cluster/cluster/agent/internal/logstream"
	"github.com/cluster/cluster/agent/internal/memconn"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/ports"
	"github.com/cluster/cluster/agent/internal/reachability"
	"github.com/cluster/cluster/agent/internal/serverclient"
	"github.com/cluster/cluster/agent/internal/serverproxy"
	"github.com/cluster/cluster/agent/internal/status"
	"github.com/cluster/cluster/agent/internal/trust"
	"github.com/cluster/cluster/agent/internal/upgrade"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/driver/wait"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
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

// openIdentity reads who this node is in which cluster, or founds a cluster.
func (r *running) openIdentity() (err error) {
	if taken, err := server.FinishTakeOver(r.dir.Server(), r.dir.Identity()); err != nil {
		return err
	} else if taken { // what was heard of the cluster before
		if err := errors.Join(os.RemoveAll(r.dir.Gossip()), os.RemoveAll(r.dir.Nodes())); err != nil {
			return fmt.Errorf("restore backup: %w", err)
		}
	}
	if !link.HasIdentity(r.dir.Identity()) {
		if err := r.dir.CheckBootstrap(r.agent.Bootstrap); err != nil {
			return err
		}
		if err := server.Found(r.dir.Server(), r.dir.Identity(), r.id, time.Now()); err != nil {
			return err
		}
	}
	r.who, err = link.OpenIdentity(r.dir.Identity())
	if err == nil && r.who.ID() != r.id {
		return fmt.Errorf("read identity in %s: it belongs to node %s, but this is node %s: %s", r.dir.Identity(), r.who.ID(), r.id, link.AdviceLost)
	}
	return err
}

// openPort takes port 4647, and finds out how other nodes are reached.
func (r *running) openPort(original *config.Agent, hasTemplates bool) (err error) {
	r.directory, err = peers.Open(peers.Config{
		File: r.dir.Nodes(), Self: r.id, WarnDuplicates: r.who.Role() == pki.RoleServer, Removed: r.trust.IsRemoved, Logger: r.logger,
	})
	if err != nil {
		return err
	}
	if r.drivers["wait"] == nil { // a program may have one of its own
		r.drivers["wait"] = wait.New(r.directory)
	}
	if err := r.directory.Seed(r.who.Dir()); err != nil {
		r.logger.Warn("cannot read the list of servers that this node joined through", "err", err)
	}
	listener, err := ports.ListenTCP(r.listen, r.agent.RPCAddress(), "RPC", "rpc")
	if err != nil {
		return err
	}
	r.open = append(r.open, listener)
	r.told, err = advertise.New(advertise.Config{
		Original: original, Expanded: &r.agent, HasTemplates: hasTemplates, Self: r.id, Directory: r.directory,
		RPCListener: listener.Addr(), HTTPListener: r.apiServer.Listeners()[0].Addr(), Logger: r.logger,
	})
	if err != nil {
		return err
	}
	r.port = link.NewPort(link.PortConfig{Listener: listener, Identity: r.who, Logger: r.logger, Removed: r.trust.IsRemoved,
		MayRaft: func(id cluster.ID) bool { return r.server != nil && r.server.MayRaft(id) }})
	r.dialer = link.NewDialer(link.DialerConfig{Identity: r.who, Address: r.directory.Address, Through: r.directory.Relays, Dial: r.dial})
	r.transport = r.dialer.Transport()
	return nil
}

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

// reach is the way to the API of a node, for its own routes: this or another.
func (r *running) reach(id cluster.ID) (web.Carry, error) {
	switch {
	case id == r.id:
		return web.Local(r.own()), nil
	}
	return func(w http.ResponseWriter, request *http.Request) error {
		return r.directory.Forward(r.dialer, id, w, request)
	}, nil
}

func (r *running) openClient() error {
	c := r.agent
	if !c.Client.Enabled.On() {
		return nil
	}
	servers, err := api.New(api.Config{HTTP: r.inside.HTTPClient()})
	if err != nil {
		return err
	}
	control := serverclient.Config{API: servers, Self: r.id, Servers: r.directory.Servers, Beater: r.dialer.Beater}
	if r.server != nil {
		control.LocalHeartbeat = r.server.Heartbeat
	}
	r.control = serverclient.New(control)
	if err := r.openNetworks(); err != nil {
		return err
	}
	if r.pushed != nil {
		err := r.pushed.Open(imagedist.Config{
			Dir: r.dir.Images(), Self: r.id, Members: r.directory.Members, API: servers, Transport: r.transport, Logger: r.logger,
		})
		if err != nil {
			return err
		}
	}
	var networks work.Networks
	var routes func() []netip.Prefix
	if r.networks != nil {
		networks, routes = r.networks, r.networks.Routes
		r.openOverlay()
	}
	reserved := c.Client.Reserved
	fetched, unpacked := c.Client.Artifact.Bounds()
	r.client, err = work.Open(work.Config{
		Dir: r.dir.Client(), AllocDir: r.dir.Allocs(), NodeID: r.id, Name: c.Name, Datacenter: c.Datacenter,
		NodePool: c.Client.NodePool, NodeClass: c.Client.NodeClass, Meta: c.Client.Meta,
		HTTPAddr: r.told.HTTP, TLSEnabled: r.agent.Remote(), Address: r.told.Tasks.String(),
		Total:          cluster.Capacity{CPU: c.Client.CPUTotalCompute, MemoryMB: c.Client.MemoryTotalMB, DiskMB: c.Client.DiskTotalMB},
		Reserved:       cluster.Capacity{CPU: reserved.CPU, MemoryMB: reserved.MemoryMB, DiskMB: reserved.DiskMB},
		ReservedCores:  cluster.ParseCoreList(string(reserved.Cores)),
		ReservedPorts:  reserved.ReservedPorts,
		MinDynamicPort: c.Client.MinDynamicPort, MaxDynamicPort: c.Client.MaxDynamicPort,
		Attributes: r.attributes(),
		Drivers:    r.drivers, OtherNames: r.otherNames, Control: r.control, Movers: r.control.Volumes(), Fence: fenceOf(r.supervisor), StopTasks: c.Dev, MaxKillTimeout: c.Client.MaxKillTimeout,
		GCInterval: c.Client.GCInterval, GCMaxAllocs: c.Client.GCMaxAllocs, GCDiskUsage: c.Client.GCDiskUsage, Logger: r.logger,
		BootID:       os.Getenv(envBootID),
		Volumes:      volumesOf(&c),
		HostNetworks: networksOf(&c),
		VolumeDir:    r.dir.Volumes(),
		Networks:     networks,
		Routes:       routes,
		Resolvers:    func() []netip.Addr { return r.networks.Resolvers() },
		MachineFiles: c.Client.Template.DisableFileSandbox,
		Artifacts:    artifact.Config{Timeout: c.Client.Artifact.Timeout, MaxBytes: fetched, MaxUnpacked: unpacked, MaxFiles: c.Client.Artifact.MaxFiles},
	})
	return err
}

// attributes is what jobs find out about this node beside what its machine says.
func (r *running) attributes() map[string]string {
	all := map[string]string{"cluster.version": r.version, "cluster.processes": r.supervisor.Mode().String()}
	if r.pushed != nil {
		all[cluster.AttributeImages] = "1"
	}
	if r.agent.Ingress.Enabled.On() {
		all[cluster.AttributeIngress] = ingressctl.DescribeEntries(&r.agent)
	}
	return all
}

// endpoints are those of all services of this node.
func (r *running) endpoints() []cluster.Endpoint {
	if r.client == nil {
		return nil
	}
	return r.client.Endpoints()
}

// volumesOf are the folders that the configuration offers to jobs, if the node runs any.
func volumesOf(c *config.Agent) []cluster.HostVolume {
	if !c.Client.Enabled.On() {
		return nil
	}
	var all []cluster.HostVolume
	for _, name := range slices.Sorted(maps.Keys(c.Client.HostVolumes)) {
		v := c.Client.HostVolumes[name]
		all = append(all, cluster.HostVolume{Name: name, Path: v.Path, ReadOnly: v.ReadOnly})
	}
	return all
}

// networksOf are the addresses that the configuration has a name for.
func networksOf(c *config.Agent) []cluster.HostNetwork {
	var all []cluster.HostNetwork
	for _, name := range slices.Sorted(maps.Keys(c.Client.HostNetworks)) {
		n := c.Client.HostNetworks[name]
		all = append(all, cluster.HostNetwork{Name: name, CIDR: n.CIDR, Interface: n.Interface, ReservedPorts: n.ReservedPorts})
	}
	return all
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

// own are the routes that this node alone can answer. Its caller has asked who may use them.
func (r *running) own() http.Handler {
	mux := http.NewServeMux()
	r.successor.Register(mux)
	r.doctor.Register(mux)
	if r.pushed != nil {
		r.pushed.Register(mux)
	}
	logstream.Register(mux, r.logger, r.agent.Name)
	allocnet.Register(mux, r.id, r.networks)
	ingressctl.Register(mux, r.id, r.wayIn.Load)
	if r.client != nil {
		mux.Handle("/", r.client.Handler())
	} else {
		mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
			web.Refuse(w, cluster.Errorf(cluster.CodeNotFound, "No path to node %s: it runs no allocations", r.id))
		})
	}
	return mux
}

// peers is the API for other nodes, on port 4647.
func (r *running) peers() http.Handler {
	mux := http.NewServeMux()
	mux.Handle(peers.GossipPath, peers.GossipHandler(r.gossip))
	mux.Handle(clonecheck.Path, r.clones)
	allocnet.RegisterPeer(mux, r.overlay.Tunnel())
	if r.pushed != nil {
		r.pushed.RegisterPeer(mux)
	}
	path, reach := r.dialer.ReachHandler()
	mux.Handle(path, reach)
	if r.server != nil {
		path, progress := r.server.ProgressHandler()
		mux.Handle(path, progress)
		mux.Handle(r.server.PassHandler())
		mux.Handle("/", r.api)
	} else {
		mux.Handle("/v1/client/", trust.ServersOnly(r.own()))
	}
	return r.trust.RejectRemoved(mux)
}

// runClient says that the agent is ready, and runs the client part if there is one. It ends with the supervisor.
func (r *running) runClient(ctx context.Context) error {
	if err := r.supervisor.Ready(ctx); err != nil {
		return fmt.Errorf("notify the supervisor: %w", err)
	}
	group, ctx := errgroup.WithContext(ctx)
	// Exits are heard until the client part has ended: with -dev it waits for those of the tasks that it ends.
	hearing, deaf := context.WithCancel(context.WithoutCancel(ctx))
	group.Go(func() error { return r.supervisor.Hear(hearing) })
	group.Go(func() error {
		defer deaf()
		if r.client == nil {
			<-ctx.Done()
			return nil
		}
		return named("client", r.client.Run(ctx))
	})
	return group.Wait()
}

// asSelf makes requests come from this node: nobody else can reach the listener in memory.
func (r *running) asSelf(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		handler.ServeHTTP(w, request.WithContext(web.AsNode(request.Context(), r.id)))
	})
}

func named(part string, err error) error {
	if err != nil {
		return fmt.Errorf("run %s: %w", part, err)
	}
	return nil
}
