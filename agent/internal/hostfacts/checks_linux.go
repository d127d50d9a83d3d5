// This file has the periodic checks of the host. None of them writes to disk.

package hostfacts

import (
	"context"
	"crypto/x509"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/cluster/cluster/agent/internal/faultwatch"
	"github.com/cluster/cluster/agent/internal/nodedns"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/hosthealth"
	"github.com/cluster/cluster/internal/lists"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/server/api"
)

// Checks returns the checks for what `cluster doctor` would call critical, the most important first.
func (c *Collector) Checks() []faultwatch.Check {
	ingress := func(ctx context.Context, _ []cluster.NodeFault) []cluster.NodeFault {
		return c.cfg.Ingress().Faults(ctx)
	}
	resolvers := resolverCheck(c.cfg.FailedLookups, func(ctx context.Context) []api.ResolverFacts {
		return probeResolvers(ctx, nodedns.Upstreams()())
	})
	return []faultwatch.Check{c.checkVolumes, ingress, resolvers, c.clockCheck(), c.checkClockBehind, c.checkCertificates, c.checkFsync,
		afterOverload(c.cfg.Gossip.Overloaded, c.tunnelCheck()), afterOverload(c.cfg.Gossip.Overloaded, c.rpcCheck())}
}

// afterOverload postpones a check of peers until an overload has ended, because its timeouts would be published
// as faults. Meanwhile, no fault is confirmed or cleared.
func afterOverload(overloaded func() bool, check faultwatch.Check) faultwatch.Check {
	return func(ctx context.Context, previous []cluster.NodeFault) []cluster.NodeFault {
		for overloaded() {
			if !timeutil.Sleep(ctx, 5*time.Second) {
				return previous
			}
		}
		return check(ctx, previous)
	}
}

// resolverCheck queries the resolvers only after a lookup has failed. So a site without DNS has no
// problem unless its tasks need it, and an idle node does not fill the resolvers' logs.
func resolverCheck(failedLookups func() uint64, probe func(context.Context) []api.ResolverFacts) faultwatch.Check {
	var seen uint64
	return func(ctx context.Context, previous []cluster.NodeFault) []cluster.NodeFault {
		before := seen
		if seen = failedLookups(); seen == before && len(previous) == 0 {
			return nil
		}
		var failures []string
		for _, r := range probe(ctx) {
			if r.Error == "" {
				return nil
			}
			failures = append(failures, r.Address+": "+r.Error)
		}
		if len(failures) == 0 {
			return nil
		}
		return []cluster.NodeFault{{Kind: cluster.FaultResolver, Critical: true, Text: "no resolver works: " + strings.Join(failures, ", ")}}
	}
}

// clockCheck queries the servers rarely, unless this host's clock has been set.
func (c *Collector) clockCheck() faultwatch.Check {
	const healthyInterval, faultyInterval = 10 * time.Minute, 30 * time.Second
	var last time.Time
	return func(ctx context.Context, previous []cluster.NodeFault) []cluster.NodeFault {
		if c.cfg.Clock.IsBehind() { // checkClockBehind reports it
			last = time.Time{}
			return nil
		}
		interval, elapsed := healthyInterval, time.Since(last)
		if len(previous) > 0 {
			interval = faultyInterval
		}
		if wasSet := (time.Since(last.Round(0)) - elapsed).Abs() > time.Second; elapsed < interval && !wasSet {
			return previous
		}
		start, own := time.Now(), c.cfg.Now().Round(0)
		clocks := c.serverClocks(ctx)
		if len(clocks) == 0 || time.Since(start) > hosthealth.CriticalSkew/2 { // the agent may have been suspended
			return nil
		}
		if last = start; c.cfg.IsServer {
			clocks = append(clocks, own)
		}
		return clockFaults(own, clocks)
	}
}

// serverClocks returns the time of the other live servers that trust their clocks.
func (c *Collector) serverClocks(ctx context.Context) []time.Time {
	var servers []cluster.ID
	for _, m := range choosePeers(c.cfg.Self, c.cfg.Directory.Members()) {
		if m.Server {
			servers = append(servers, m.Node)
		}
	}
	return c.cfg.ServerClocks(ctx, servers)
}

// checkClockBehind reports a clock that is behind the node's last known time. If most servers confirm
// the clock, that time was wrong instead, and is reset.
func (c *Collector) checkClockBehind(ctx context.Context, _ []cluster.NodeFault) []cluster.NodeFault {
	if !c.cfg.Clock.IsBehind() {
		return nil
	}
	servers := lists.Count(c.cfg.Directory.Members(), func(m cluster.Member) bool { return m.Server && !m.Left && m.State != cluster.MemberLeft })
	own := c.cfg.Now().Round(0)
	if isConfirmed(own, c.cfg.IsServer, c.serverClocks(ctx), servers) {
		c.cfg.Clock.Reset()
		return nil
	}
	text := fmt.Sprintf("it shows %s, but the node was running on %s; its periodic jobs, scheduled backups and garbage collection are paused",
		own.UTC().Format(time.DateOnly), c.cfg.Clock.Mark().UTC().Format("2006-01-02 at 15:04 UTC"))
	return []cluster.NodeFault{{Kind: cluster.FaultClockBehind, Critical: true, Text: text}}
}

// isConfirmed reports whether a majority of the servers shows the same time as own. trusted has only the
// other servers that trust their clocks, because hosts that all boot in 1970 agree too. A server counts
// itself, but not alone.
func isConfirmed(own time.Time, isServer bool, trusted []time.Time, servers int) bool {
	votes := lists.Count(trusted, func(t time.Time) bool { return t.Sub(own).Abs() <= hosthealth.CriticalSkew })
	if isServer && votes > 0 {
		votes++
	}
	return votes > min(servers, maxServerPeers)/2
}

// clockFaults compares a clock with the cluster time: the median of the servers' clocks, or the later
// of the two in the middle.
func clockFaults(own time.Time, servers []time.Time) []cluster.NodeFault {
	median := lists.Sorted(slices.Values(servers), time.Time.Compare)[len(servers)/2]
	skew, direction := own.Sub(median), "ahead"
	if skew.Abs() <= hosthealth.CriticalSkew {
		return nil
	}
	if skew < 0 {
		direction = "behind"
	}
	text := fmt.Sprintf("it is about %s %s, which affects certificates, schedules and log timestamps",
		strings.TrimSuffix(skew.Abs().Round(time.Minute).String(), "0s"), direction)
	return []cluster.NodeFault{{Kind: cluster.FaultClock, Critical: true, Text: text}}
}

func (c *Collector) checkVolumes(context.Context, []cluster.NodeFault) (faults []cluster.NodeFault) {
	if c.cfg.Client == nil {
		return nil
	}
	var failures []string
	for _, v := range c.cfg.Client.Self().VolumeFailures {
		failures = append(failures, fmt.Sprintf("volume %q: %s", v.Name, v.DiskFailure))
	}
	if len(failures) > 0 {
		faults = append(faults, cluster.NodeFault{Kind: cluster.FaultVolumes, Critical: true, Text: strings.Join(failures, "; ")})
	}
	for _, id := range c.cfg.Client.InterruptedRestores() {
		faults = append(faults, cluster.NodeFault{Kind: cluster.FaultRestore, Volume: id})
	}
	return faults
}

func (c *Collector) checkFsync(context.Context, []cluster.NodeFault) []cluster.NodeFault {
	if !c.cfg.IsServer || c.cfg.FsyncTime() <= hosthealth.CriticalFsync {
		return nil
	}
	text := fmt.Sprintf("fsync takes more than %v, which can delay every write to the cluster", hosthealth.CriticalFsync)
	return []cluster.NodeFault{{Kind: cluster.FaultSlowDisk, Critical: true, Text: text}}
}

func (c *Collector) checkCertificates(context.Context, []cluster.NodeFault) []cluster.NodeFault {
	return slices.Concat(certificateFaults(cluster.FaultNodeCertificate, c.cfg.Identity.Leaf(), time.Now()),
		certificateFaults(cluster.FaultAPICertificate, c.apiCertificate(), time.Now()))
}

// certificateFaults reports a certificate only in the last quarter of its lifetime, because a
// short-lived one is always close to its expiry. leaf may be nil.
func certificateFaults(kind cluster.NodeFaultKind, leaf *x509.Certificate, now time.Time) []cluster.NodeFault {
	if leaf == nil {
		return nil
	}
	left := leaf.NotAfter.Sub(now)
	if left >= min(hosthealth.CertificateWarning, leaf.NotAfter.Sub(leaf.NotBefore)/4) {
		return nil
	}
	text := "it is valid until " + leaf.NotAfter.UTC().Format("2006-01-02 15:04 UTC")
	return []cluster.NodeFault{{Kind: kind, Critical: left < hosthealth.CertificateCritical, Text: text}}
}
