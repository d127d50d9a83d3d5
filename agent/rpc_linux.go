package agent

import (
	"net/http"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/clonecheck"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/ports"
	"github.com/cluster/cluster/agent/internal/trust"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/wait"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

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
