// This file serves a node's facts.

package hostfacts

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"net/http"
	"os"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/gossip"
	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/datadir"
	"github.com/cluster/cluster/agent/internal/ingressctl"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/storage/drbd"
	"github.com/cluster/cluster/agent/internal/storage/replica"
	"github.com/cluster/cluster/agent/supervise"
	"github.com/cluster/cluster/agent/tunnel"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/files/diskio"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
)

// Config lists the sources that a [Collector] reads.
type Config struct {
	Agent    *config.Agent
	Self     cluster.ID
	Version  string // of this binary
	IsServer bool
	Now      func() time.Time // the host's clock
	Clock    *hostclock.Clock
	Dir      datadir.Dir
	Identity *link.Identity

	Directory *peers.Directory
	Gossip    *gossip.Gossip
	Dialer    *link.Dialer
	Transport http.RoundTripper // to other nodes

	Client   *work.Node        // nil on a node that runs no allocations
	Networks *allocnet.Manager // nil without bridge networks
	Tunnel   *tunnel.Tunnel    // nil if the node has none
	// Ingress returns nil while the node has no ingress.
	Ingress func() *ingressctl.Controller
	// ProbeTunnel pings a peer through the tunnel, and returns the size of the largest packet that
	// arrives, up to the peer's MTU.
	ProbeTunnel func(ctx context.Context, port uint16, peer tunnel.Peer) (int, error)
	// FailedLookups counts the queries that the node's DNS server could not answer.
	FailedLookups func() uint64
	// FsyncTime returns the recent fsync time of the Raft log. It is called only on a server.
	FsyncTime func() time.Duration
	// ServerClocks returns the current time of those servers that respond.
	ServerClocks func(context.Context, []cluster.ID) []time.Time
}

// Collector takes the measurements. It is safe for concurrent use.
type Collector struct {
	cfg         Config
	usage       diskio.UsageReader
	replicaDisk diskio.Queue
	requests    chan struct{} // holds a token for each request in progress
	syncing     chan struct{} // holds a token while the fsync probe runs, which may be forever
	echo        echoServer
}

// maxRequests limits the measurements that run at once.
const maxRequests = 2

// New returns a collector for the node that c describes.
func New(c Config) *Collector {
	return &Collector{cfg: c, requests: make(chan struct{}, maxRequests), syncing: make(chan struct{}, 1)}
}

// Register adds the route [api.NodeFactsRead].
func (c *Collector) Register(mux *http.ServeMux) {
	mux.HandleFunc("GET "+api.NodeFactsRead.Path, func(w http.ResponseWriter, request *http.Request) {
		started := c.cfg.Now()
		select {
		case c.requests <- struct{}{}:
			defer func() { <-c.requests }()
		case <-request.Context().Done():
			return
		}
		facts := c.collect(request.Context(), strings.Split(request.URL.Query().Get("skip"), ","))
		facts.Started, facts.Finished = started, c.cfg.Now()
		w.Header().Set("Content-Type", "application/json")
		json.NewEncoder(w).Encode(facts) // fails only if the caller has disconnected
	})
}

func (c *Collector) collect(ctx context.Context, skip []string) api.NodeFacts {
	facts := api.NodeFacts{
		Version: c.cfg.Version, Server: c.cfg.IsServer, Client: c.cfg.Client != nil,
		Disks:                  c.statDisks(c.watchedDirs()...),
		NodeCertificateExpires: c.cfg.Identity.Leaf().NotAfter,
	}
	var probes sync.WaitGroup
	if !slices.Contains(skip, api.ProbeFsync) {
		probes.Go(func() {
			var err error
			facts.Fsync, err = c.timeFsync(ctx)
			facts.FsyncError = errorText(err)
		})
	}
	if !slices.Contains(skip, api.ProbeResolver) {
		probes.Go(func() { facts.Resolvers = probeResolvers(ctx, nodedns.Upstreams()()) })
	}
	if !slices.Contains(skip, api.ProbePeers) {
		probes.Go(func() { facts.Ports = c.probePeers(ctx) })
	}
	probes.Go(func() { facts.BlockedEntryPoints = c.cfg.Ingress().BlockedEntryPoints(ctx) })
	probes.Wait()

	if leaf := c.apiCertificate(); leaf != nil {
		facts.APICertificateExpires = leaf.NotAfter
	}
	if c.cfg.Client != nil {
		self := c.cfg.Client.Self()
		facts.DiskFailure, facts.VolumeFailures = self.DiskFailure, self.VolumeFailures
		facts.ReplicationObstacle, facts.Replicas = self.Attributes[cluster.AttributeReplicationObstacle], self.CountReplicas()
		if facts.Replicas > 0 {
			facts.KernelsWithoutDRBD = drbd.UnusableKernels(ctx)
			facts.ReplicasUnreserved = !slices.Contains(skip, api.ProbeFsync) && c.hasUnreservedReplicas()
		}
		facts.MissingCgroups = self.MissingCgroups()
		facts.NeedrestartStopsTasks = supervise.HasStandalone(c.cfg.Dir.Supervisor()) && needrestartStopsTasks(os.DirFS("/"))
		if driver, enabled := self.Drivers["docker"]; enabled && !driver.Healthy {
			facts.ContainerError = driver.HealthDescription
		}
	}
	if n := c.cfg.Networks; n != nil {
		facts.UsesBridge = n.Any()
		facts.Firewalls, _ = n.FirewallProblems() // a kernel without nftables has no such firewall
	}
	return facts
}

// apiCertificate reads tls.cert_file. It returns nil if there is none, or on an error, which the API
// server logs.
func (c *Collector) apiCertificate() *x509.Certificate {
	files := c.cfg.Agent.TLS
	if !c.cfg.Agent.HTTPS() || files.CertFile == "" {
		return nil
	}
	pair, _ := tls.LoadX509KeyPair(files.CertFile, files.KeyFile)
	return pair.Leaf
}

func errorText(err error) string {
	if err == nil {
		return ""
	}
	return err.Error()
}

// hasUnreservedReplicas reports false if the disk hangs, which is a finding of its own.
func (c *Collector) hasUnreservedReplicas() bool {
	found, _ := diskio.Read(&c.replicaDisk, func() (bool, error) { return replica.HasUnreservedFiles(replica.Dir(c.cfg.Dir.Volumes())), nil })
	return found
}
