// Package ingresssetup checks the result of a change of the cluster's ingress settings, for the CLI and
// the web UI. Ports and DNS are tested from the caller's host, which is the nearest thing to a visitor.
package ingresssetup

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"net"
	"net/netip"
	"slices"
	"strings"
	"sync"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"

	"github.com/cluster/cluster/cluster/route"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

const (
	applyTimeout     = 30 * time.Second // for the nodes to apply the settings
	listenTimeout    = 3 * time.Second  // for a port that a stopping proxy still holds
	virtualIPTimeout = 12 * time.Second // for the election of a holder
	probeTimeout     = 3 * time.Second  // of one request, connection or DNS lookup
	pollInterval     = 250 * time.Millisecond
	maxConcurrent    = 16
	maxProbes        = 64 // connections
)

// facts is what was observed after a change.
type facts struct {
	settings    api.IngressSettings
	nodes       []node
	probed      int      // the number of sockets that were tested
	unreachable []string // those that accepted no connection
	resolved    []netip.Addr
	lookupErr   error // of a name in the default domain
}

// node has a proxy state or an error if it serves the settings.
type node struct {
	api.IngressNode
	proxy route.IngressState
	err   error
}

// Check waits until the nodes have applied the stored settings, for less than a minute, and tests them.
func Check(ctx context.Context, client *api.Client) (Report, error) {
	stored, err := awaitNodes(ctx, client)
	if err != nil {
		return Report{}, fmt.Errorf("the ingress settings were stored, but cannot be checked: %w", err)
	}
	f := facts{settings: stored.Settings}
	for _, n := range stored.Nodes {
		f.nodes = append(f.nodes, node{IngressNode: n})
	}
	if f.settings.Enabled {
		f.awaitProxies(ctx, client)
		var wg sync.WaitGroup
		wg.Go(func() { f.probePorts(ctx) })
		wg.Go(func() { f.lookUpDomain(ctx) })
		wg.Wait()
	}
	return f.report(), ctx.Err()
}

func awaitNodes(ctx context.Context, client *api.Client) (api.IngressSettingsResponse, error) {
	for start := time.Now(); ; {
		stored, _, err := client.IngressSettings(ctx, api.Query{})
		pending := slices.ContainsFunc(stored.Nodes, func(n api.IngressNode) bool { return n.State == api.IngressPending })
		if err != nil || !pending || time.Since(start) > applyTimeout {
			return stored, err
		}
		timeutil.Sleep(ctx, pollInterval)
	}
}

// awaitProxies reads the state of the proxies until all listen and one holds the virtual IP, or it is
// clear that they will not.
func (f *facts) awaitProxies(ctx context.Context, client *api.Client) {
	for start := time.Now(); ; {
		var group errgroup.Group
		group.SetLimit(maxConcurrent)
		for n := range f.current {
			group.Go(func() error {
				ctx, cancel := context.WithTimeout(ctx, probeTimeout)
				defer cancel()
				n.proxy = route.IngressState{}
				n.err = client.Ingress(ctx, n.ID, &n.proxy)
				return nil
			})
		}
		_ = group.Wait() // each node keeps its error
		var timeout time.Duration
		for n := range f.current {
			if len(n.failures()) > 0 {
				timeout = max(timeout, listenTimeout)
			} else if f.settings.VirtualIP != "" && f.holder() == nil {
				timeout = virtualIPTimeout
			}
		}
		if time.Since(start) >= timeout || !timeutil.Sleep(ctx, pollInterval) {
			return
		}
	}
}

func (f *facts) probePorts(ctx context.Context) {
	sockets := f.sockets()
	sockets = sockets[:min(len(sockets), maxProbes)]
	errs := make([]error, len(sockets))
	var wg sync.WaitGroup
	for i, socket := range sockets {
		wg.Go(func() {
			var conn net.Conn
			if conn, errs[i] = (&net.Dialer{Timeout: probeTimeout}).DialContext(ctx, "tcp", socket.String()); conn != nil {
				conn.Close()
			}
		})
	}
	wg.Wait()
	f.probed = len(sockets)
	for i, err := range errs {
		if err != nil && !errors.Is(err, syscall.ECONNRESET) { // an entry point without a route resets what it accepts
			f.unreachable = append(f.unreachable, sockets[i].String())
		}
	}
}

// lookUpDomain resolves a random name, which only a wildcard record matches, and for which no resolver
// has cached an earlier failure.
func (f *facts) lookUpDomain(ctx context.Context) {
	if f.settings.Domain == "" {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()
	f.resolved, f.lookupErr = net.DefaultResolver.LookupNetIP(ctx, "ip", strings.ToLower(rand.Text()[:10])+"."+f.settings.Domain+".")
	for i, address := range f.resolved {
		f.resolved[i] = address.Unmap()
	}
}
