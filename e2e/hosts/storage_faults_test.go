//go:build linux

// This file defines the faults of a storage cluster.

package hosts

import (
	"context"
	"time"

	"github.com/cluster/cluster/e2e/lan"
)

// faults inject a fault at a guest. heal ends all of them.
var faults = map[string]func(*storageCluster, *guest){
	"power-cut":    func(c *storageCluster, g *guest) { c.check(g.PowerCut()) },
	"freeze":       func(c *storageCluster, g *guest) { c.check(g.Freeze()); g.frozen = true },
	"isolate":      func(_ *storageCluster, g *guest) { g.Link.CutOff() },
	"cut-inbound":  func(_ *storageCluster, g *guest) { g.Link.In(func(c *lan.Condition) { c.Cut = true }) },
	"cut-outbound": func(_ *storageCluster, g *guest) { g.Link.Out(func(c *lan.Condition) { c.Cut = true }) },
	"cut-from-clients": func(c *storageCluster, g *guest) {
		for _, other := range c.guests {
			c.cut(g.Link, other.Link)
		}
	},
	"cut-from-servers": func(c *storageCluster, g *guest) {
		for _, s := range c.servers.Nodes() {
			c.cut(g.Link, s.Machine)
		}
	},
	"disk-error": func(c *storageCluster, g *guest) { c.check(g.FailDisks(c.context())); g.disksFailed = true },
	"disk-hang":  func(c *storageCluster, g *guest) { c.check(g.HangDisks(c.context())); g.disksHung = true },
	"kill-agent": func(c *storageCluster, g *guest) {
		c.await("an agent to kill", func(ctx context.Context) error {
			_, err := g.Run(ctx, "agent kill")
			return err
		})
	},
	"kill-leader": func(c *storageCluster, _ *guest) {
		leader, err := c.servers.AwaitLeader(c.context())
		c.check(err)
		c.check(leader.PowerOff())
	},
}

// guestFaults are the faults that heal must end in a guest.
type guestFaults struct{ frozen, disksHung, disksFailed bool }

func (c *storageCluster) inject(fault string, g *guest) {
	c.t.Helper()
	c.logf("%s %s", fault, g.name)
	c.faultAt = time.Now()
	faults[fault](c, g)
}

func (c *storageCluster) cut(a, b *lan.Machine) {
	c.servers.LAN.Set(a, b, lan.Condition{Cut: true})
	c.servers.LAN.Set(b, a, lan.Condition{Cut: true})
}

// heal ends all faults, and does not wait for the cluster to recover. It reboots a guest whose disks
// have failed, because their file system has shut down.
func (c *storageCluster) heal() {
	c.t.Helper()
	c.logf("heal")
	c.faultAt = time.Time{}
	c.servers.LAN.Heal()
	c.startServers()
	var off []*guest
	for _, g := range c.guests {
		if g.disksFailed || !g.On() {
			c.check(g.PowerCut())
			off, g.guestFaults = append(off, g), guestFaults{}
		}
		if g.frozen {
			c.check(g.Thaw())
		}
		if g.disksHung {
			c.check(g.ResumeDisks(c.context()))
		}
		g.guestFaults = guestFaults{}
	}
	c.boot(off...)
}

func (c *storageCluster) startServers() {
	c.t.Helper()
	for _, s := range c.servers.Nodes() {
		if !s.Running() {
			c.check(s.Start(""))
		}
	}
}
