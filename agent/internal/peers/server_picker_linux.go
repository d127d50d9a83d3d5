// This file selects a server by latency.

package peers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// ServerPicker selects the server that responds fastest, and sticks with it for a while. It is safe
// for concurrent use.
type ServerPicker struct {
	directory *Directory
	dialer    *link.Dialer
	last      atomic.Pointer[pickedServer]
}

// pickedServer is an immutable selection.
type pickedServer struct {
	server   cluster.ID
	pickedAt time.Time
}

// pickTTL is how long a selection is reused.
const pickTTL = time.Minute

// NewServerPicker returns a picker that probes servers with dialer.
func NewServerPicker(directory *Directory, dialer *link.Dialer) *ServerPicker {
	return &ServerPicker{directory: directory, dialer: dialer}
}

// Pick returns one of the servers, or the zero ID if none responds. errs has the errors of those
// that failed.
func (p *ServerPicker) Pick(ctx context.Context, servers []cluster.ID) (id cluster.ID, errs map[cluster.ID]error) {
	if last := p.last.Load(); last != nil && time.Since(last.pickedAt) < pickTTL && slices.Contains(servers, last.server) && p.directory.isAlive(last.server) {
		return last.server, nil
	}
	id, errs = p.dialer.FirstReachable(ctx, servers)
	p.last.Store(&pickedServer{id, time.Now()})
	return id, errs
}

// Avoid discards the selection if it is the given server, which has failed.
func (p *ServerPicker) Avoid(id cluster.ID) {
	if last := p.last.Load(); last != nil && last.server == id {
		p.last.CompareAndSwap(last, nil)
	}
}

// PickAnother returns a server other than this node and the failed ones, or the zero ID if none
// responds.
func (p *ServerPicker) PickAnother(ctx context.Context, failed []cluster.ID) cluster.ID {
	for _, id := range failed {
		p.Avoid(id)
	}
	others := slices.DeleteFunc(p.directory.OtherServers(), func(id cluster.ID) bool { return slices.Contains(failed, id) })
	if len(others) == 0 {
		return cluster.ID{}
	}
	id, _ := p.Pick(ctx, others)
	return id
}
