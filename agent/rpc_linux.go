// This file wires up the RPC port for other nodes.

package agent

import (
	"net/http"

	"github.com/cluster/cluster/agent/config"
	"github.com/cluster/cluster/agent/internal/advertise"
	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/clonecheck"
	"github.com/cluster/cluster/agent/internal/nodecreds"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/ports"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/wait"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/pki"
)

// openRPC opens the peer directory and the RPC port, selects the advertised addresses, and creates
// the dialer for other nodes.
func (a *agent) openRPC(original *config.Agent, hasTemplates bool) (err error) {
	a.directory, err = peers.Open(peers.Config{
		File: a.dir.Nodes(), Self: a.id, WarnDuplicates: a.identity.Role() == pki.RoleServer, Removed: a.trust.IsRemoved, Logger: a.logger,
	})
	if err != nil {
		return err
	}
	if a.drivers["wait"] == nil { // a custom driver may have this name
		a.drivers["wait"] = wait.New(a.directory)
	}
	if err := a.directory.Seed(a.identity.Dir()); err != nil {
		a.logger.Warn("cannot read the list of servers that this node joined through", "err", err)
	}
	listener, err := ports.ListenTCP(a.listen, a.cfg.RPCAddress(), "RPC", "rpc")
	if err != nil {
		return err
	}
	a.closers = append(a.closers, listener)
	a.advertised, err = advertise.New(advertise.Config{
		Original: original, Expanded: &a.cfg, HasTemplates: hasTemplates, Self: a.id, Directory: a.directory,
		RPCListener: listener.Addr(), HTTPListener: a.apiServer.Listeners()[0].Addr(), Logger: a.logger,
	})
	if err != nil {
		return err
	}
	a.rpcPort = link.NewMux(link.PortConfig{Listener: listener, Identity: a.identity, Logger: a.logger, Removed: a.trust.IsRemoved,
		MayRaft: func(id cluster.ID) bool { return a.server != nil && a.server.MayRaft(id) }})
	a.dialer = link.NewDialer(link.DialerConfig{Identity: a.identity, Address: a.directory.Address, Through: a.directory.Relays, Dial: a.dial,
		ClusterSize: func() int { return len(a.directory.Members()) }, Extension: a.directory.Extension})
	a.transport = a.dialer.Transport()
	return nil
}

// peerHandler serves other nodes on the RPC port.
func (a *agent) peerHandler() http.Handler {
	mux := http.NewServeMux()
	mux.Handle(peers.GossipPath, peers.GossipHandler(a.gossip))
	mux.Handle(clonecheck.Path, a.clones)
	a.facts.RegisterPeer(mux)
	allocnet.RegisterPeer(mux, a.overlay.Tunnel())
	if a.images != nil {
		a.images.RegisterPeer(mux)
	}
	if a.standby.Enabled() {
		a.standby.RegisterPeer(mux)
	}
	path, reachHandler := a.dialer.ProbeHandler()
	mux.Handle(path, reachHandler)
	if a.server != nil {
		path, progress := a.server.ProgressHandler()
		mux.Handle(path, progress)
		mux.Handle(a.server.RelayHandler())
		mux.Handle(a.server.RejoinHandler())
		mux.Handle("/", a.api)
	} else {
		mux.Handle("/v1/client/", nodecreds.ServersOnly(a.nodeHandler()))
	}
	return a.trust.RejectRemoved(mux)
}
