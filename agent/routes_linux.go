package agent

import (
	"net/http"

	"github.com/cluster/cluster/agent/internal/allocnet"
	"github.com/cluster/cluster/agent/internal/ingressctl"
	"github.com/cluster/cluster/agent/internal/logstream"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/web"
)

// own are the routes that this node alone can answer. Its caller has asked who may use them.
func (r *running) own() http.Handler {
	mux := http.NewServeMux()
	r.successor.Register(mux)
	r.doctor.Register(mux)
	if r.pushed != nil {
		r.pushed.Register(mux)
	}
	logstream.Register(mux, r.logger, r.agent.Name)
	allocnet.Register(mux, r.id, r.networks)
	ingressctl.Register(mux, r.id, r.wayIn.Load)
	if r.client != nil {
		mux.Handle("/", r.client.Handler())
	} else {
		mux.HandleFunc("/", func(w http.ResponseWriter, _ *http.Request) {
			web.Refuse(w, cluster.Errorf(cluster.CodeNotFound, "No path to node %s: it runs no allocations", r.id))
		})
	}
	return mux
}

// reach is the way to the API of a node, for its own routes: this or another.
func (r *running) reach(id cluster.ID) (web.Carry, error) {
	switch {
	case id == r.id:
		return web.Local(r.own()), nil
	}
	return func(w http.ResponseWriter, request *http.Request) error {
		return r.directory.Forward(r.dialer, id, w, request)
	}, nil
}

// asSelf makes requests come from this node: nobody else can reach the listener in memory.
func (r *running) asSelf(handler http.Handler) http.Handler {
	return http.HandlerFunc(func(w http.ResponseWriter, request *http.Request) {
		handler.ServeHTTP(w, request.WithContext(web.AsNode(request.Context(), r.id)))
	})
}
