// This file serves the port forwarding route, and connects to allocations.

package portforward

import (
	"context"
	"errors"
	"net"
	"net/http"
	"os"
	"syscall"
	"time"

	"github.com/cluster/cluster/agent/network"
	"github.com/cluster/cluster/agent/work"
	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/web"
)

// dialTimeout limits connecting to an allocation.
const dialTimeout = 5 * time.Second

// Register adds the port forwarding route to mux. agentPorts returns the host ports that the agent and
// its ingress listen on. The caller is responsible for authorization.
func Register(mux *http.ServeMux, node *work.Node, agentPorts func() []int) {
	mux.HandleFunc("GET "+api.AllocPortForward.Path, func(w http.ResponseWriter, r *http.Request) {
		err := api.ServePortForward(w, r, func() (net.Conn, error) {
			id, err := cluster.ParseID(r.PathValue("alloc"))
			if err != nil {
				return nil, err
			}
			ctx, cancel := context.WithTimeout(r.Context(), dialTimeout)
			defer cancel()
			networks, err := node.AllocNetworks(ctx, id)
			if err != nil {
				return nil, err
			}
			port := r.URL.Query().Get("port")
			var conn net.Conn
			all, err := destinations(networks, port, agentPorts(), canEnter)
			if err == nil {
				conn, err = dialFirst(ctx, all)
			}
			if err != nil {
				return nil, cluster.Errorf(cluster.CodeOf(err), "connect to port %.40s of allocation %s: %w", port, id.Short(), err)
			}
			return conn, nil
		})
		if err != nil {
			web.WriteError(w, err)
		}
	})
}

// canEnter reports whether the agent can enter a network namespace that is not its own.
func canEnter(namespace string) bool {
	other, err := os.Stat(namespace)
	own, ownErr := os.Stat("/proc/self/ns/net")
	return err == nil && ownErr == nil && !os.SameFile(own, other) && network.InNamespace(namespace, func() error { return nil }) == nil
}

// dialFirst connects to the first destination that accepts.
func dialFirst(ctx context.Context, all []destination) (conn net.Conn, err error) {
	var first error
	for _, d := range all {
		// For an IP address, the dialer creates its socket on the calling thread.
		dial := func() (err error) {
			conn, err = new(net.Dialer).DialContext(ctx, "tcp", d.address.String())
			return err
		}
		if d.namespace == "" {
			err = dial()
		} else {
			err = network.InNamespace(d.namespace, dial)
		}
		if err == nil {
			return conn, nil
		}
		if first == nil {
			first = err
		}
	}
	if errors.Is(first, syscall.ECONNREFUSED) {
		return nil, cluster.Errorf(cluster.CodeRejected, "connection refused: no task listens on that port")
	}
	return nil, cluster.Errorf(cluster.CodeRejected, "%v", first)
}
