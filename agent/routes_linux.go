// This file wires up the node-specific API routes.

package agent

import (
	"net"
	"net/http"

	"github.com/cluster/cluster/agent/artifact"
	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/debuginfo"
	"github.com/cluster/cluster/agent/internal/ingressctl"
	"github.com/cluster/cluster/agent/internal/logstream"
	"github.com/cluster/cluster/agent/internal/peers"
	"github.com/cluster/cluster/agent/internal/portforward"
	"github.com/cluster/cluster/agent/internal/projectdriver"
	"github.com/cluster/cluster/agent/internal/storage/autobackup"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/web"
)

// nodeHandler serves the routes that only this node can answer. The caller is responsible for
// authorization.
func (a *agent) nodeHandler() http.Handler {
	mux := http.NewServeMux()
	a.upgrader.Register(mux)
	a.rebooter.Register(mux)
	a.doctor.Register(mux)
	a.facts.Register(mux)
	if a.images != nil {
		a.images.Register(mux)
	}
	if a.standby.Enabled() {
		a.standby.Register(mux)
	}
	autobackup.RegisterArchives(mux, a.cfg.Client.Backup, a.restic)
	projectdriver.RegisterResolve(mux, artifact.New(artifactConfig(a.cfg.Client.Artifact)))
	debuginfo.Register(mux, a.id)
	logstream.Register(mux, a.logger, a.cfg.Name)
	allocnet.Register(mux, a.id, a.networks)
	ingressctl.Register(mux, a.id, a.ingress.Controller)
	if a.client != nil {
		a.volumeOperations.Register(mux)
		a.metricArchive.Register(mux)
		autobackup.RegisterDiskProbe(mux, a.cfg.DataDir)
		if a.shares != nil {
			a.shares.Register(mux)
		}
		if a.builder != nil {
			a.builder.Register(mux)
		}
		portforward.Register(mux, a.client, a.ownPorts)
		mux.Handle("/", a.client.Handler())
	} else {
		mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
			web.WriteError(w, cluster.Errorf(cluster.CodeNotFound, "No path to node %s: it runs no allocations", a.id))
		})
	}
	return mux
}

// ownPorts returns the TCP ports that the agent and its ingress listen on.
func (a *agent) ownPorts() []int {
	own := []int{a.cfg.Ports.RPC, a.cfg.Ports.Serf, a.cfg.Ports.DNS}
	for _, listener := range a.apiServer.Listeners() { // the configured port may be 0
		if address, ok := listener.Addr().(*net.TCPAddr); ok {
			own = append(own, address.Port)
		}
	}
	if block := a.ingress.Block(); block.Enabled.On() {
		own = append(own, block.HTTP, block.HTTPS)
	}
	return own
}

// routeToNode returns a function that sends a request to the node-specific routes of a node, local
// or remote.
func (a *agent) routeToNode(id cluster.ID) (web.ForwardFunc, error) {
	switch {
	case id == a.id:
		return web.Local(a.nodeHandler()), nil
	}
	return func(w http.ResponseWriter, request *http.Request) error {
		return a.directory.Forward(a.dialer, id, peers.LossGracePeriod, w, request)
	}, nil
}

// asSelf authenticates requests as this node. It is only for the in-memory listener, which no other
// process can reach.
func (a *agent) asSelf(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		handler.ServeHTTP(w, request.WithContext(web.AsNode(request.Context(), a.id)))
	})
}
