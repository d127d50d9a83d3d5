// This file gives allocations their addresses on LANs.

package work

import (
	"context"
	"errors"
	"net/netip"
	"time"

	"github.com/cluster/cluster/agent/work/internal/macvlan"
	"github.com/cluster/cluster/driver"
	"github.com/cluster/cluster/internal/timeutil"
)

// addressRetryInterval is the time between two probes of an address that is in use.
const addressRetryInterval = time.Second

// attachMacvlans is called before each task start, but not for a prestaged allocation. It waits while
// another host has an address, such as the previous allocation on a node that has lost the servers.
func (r *allocRunner) attachMacvlans(ctx context.Context, rec allocRecord, notice func(string)) error {
	all := rec.group().Macvlans()
	if len(all) == 0 {
		return nil
	}
	for _, m := range all {
		if err := r.node.Self().CheckMacvlan(rec.Alloc.Namespace(), m.Parent); err != nil {
			return driver.Invalidf("set up the allocation's network: %w", err)
		}
	}
	own, err := netip.ParseAddr(rec.Network.Status.Address)
	if err != nil {
		return driver.Invalidf("set up the allocation's network: macvlan requires an IPv4 overlay network")
	}
	for reported := ""; ; {
		select {
		case r.networkLock <- struct{}{}:
		case <-ctx.Done():
			return context.Cause(ctx)
		}
		err := macvlan.Attach(rec.Network.Namespace, own, all)
		<-r.networkLock
		inUse, waits := errors.AsType[*macvlan.InUseError](err)
		if !waits {
			return err
		}
		if reported != inUse.Error() {
			reported = inUse.Error()
			notice(reported)
		}
		if !timeutil.Sleep(ctx, addressRetryInterval) {
			return context.Cause(ctx)
		}
	}
}

func (r *allocRunner) detachMacvlans() {
	if all := r.rec.group().Macvlans(); len(all) > 0 && r.rec.Network != nil {
		if err := macvlan.Detach(r.rec.Network.Namespace, all); err != nil {
			r.log.Debug("cannot remove the macvlan interfaces; they end with their namespace", "err", err)
		}
	}
}
