package peers

import (
	"context"
	"slices"
	"sync/atomic"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// ServerPicker chooses among servers the one that answers soonest, and stays with it for a while. It may be used concurrently.
type ServerPicker struct {
	directory *Directory
	dialer    *link.Dialer
	last      atomic.Pointer[pickedServer]
}

// pickedServer is a server that answered, and when. It is never modified.
type pickedServer struct {
	server   cluster.ID
	pickedAt time.Time
}

// pickTTL is for how long a server that answered is taken without another look who does.
const pickTTL = time.Minute

// NewServerPicker returns a picker that probes servers with dialer.
func NewServerPicker(directory *Directory, dialer *link.Dialer) *ServerPicker {
	return &ServerPicker{directory: directory, dialer: dialer}
}

// Pick is one of the servers, zero if none answers. unreached says why of those that were tried in vain.
func (p *ServerPicker) Pick(ctx context.Context, servers []cluster.ID) (id cluster.ID, errs map[cluster.ID]error) {
	if last := p.last.Load(); last != nil && time.Since(last.pickedAt) < pickTTL && slices.Contains(servers, last.server) && p.directory.isAlive(last.server) {
		return last.server, nil
	}
	id, errs = p.dialer.First(ctx, servers)
	p.last.Store(&pickedServer{id, time.Now()})
	return id, errs
}

// Avoid makes of look again who answers, if it stayed with that server: it has failed.
func (p *ServerPicker) Avoid(id cluster.ID) {
	if last := p.last.Load(); last != nil && last.server == id {
		p.last.CompareAndSwap(last, nil)
	}
}

// PickAnother is another server than this one and those, which were asked in vain; zero if none answers.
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
