// This file connects the join port to the API.

package web

import (
	"bytes"
	"context"
	"encoding/json"
	"log/slog"
	"net"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/server"
	"github.com/cluster/cluster/server/api"
	"github.com/cluster/cluster/server/link"
	"github.com/cluster/cluster/server/web/internal/joinport"
)

// JoinPort serves unauthenticated peers: nodes that want to join, and members whose certificate has
// expired.
type JoinPort struct {
	JoinPortConfig
	server *joinport.Server
}

// JoinPortConfig configures a JoinPort.
type JoinPortConfig struct {
	Listener net.Listener // link.Mux.Join
	Identity *link.Identity
	API      http.Handler // from NewHandler; forwards to the leader
	Logger   *slog.Logger
}

// NewJoinPort returns a JoinPort. It accepts connections once Run is called.
func NewJoinPort(c JoinPortConfig) *JoinPort {
	return &JoinPort{JoinPortConfig: c, server: joinport.New()}
}

// Metrics returns the port's metrics, for Config.Figures.
func (p *JoinPort) Metrics() []figure.Sample { return p.server.Metrics() }

// Run serves requests until ctx is canceled, and returns when the last one has finished.
func (p *JoinPort) Run(ctx context.Context) error {
	return p.server.Run(ctx, joinport.Config{Listener: p.Listener, Identity: p.Identity, Backend: joinBackend{p.API, p.Identity}, Logger: p.Logger})
}

// joinBackend implements joinport.Backend with in-process requests to the API.
type joinBackend struct {
	handler  http.Handler
	identity *link.Identity
}

// Admit requests the admission with this server's identity.
func (b joinBackend) Admit(ctx context.Context, admission server.Admission) ([]byte, error) {
	return b.put(asServer(ctx, b.identity.ID()), api.NodeAdmit.Path, admission)
}

// Renew requests the renewal with the node's identity.
func (b joinBackend) Renew(ctx context.Context, node cluster.ID, request api.SelfRenewRequest) ([]byte, error) {
	return b.put(AsNode(ctx, node), api.SelfRenew.URL(node.String()), request)
}

func (b joinBackend) put(ctx context.Context, path string, body any) ([]byte, error) {
	text, err := json.Marshal(body)
	if err != nil {
		return nil, err
	}
	ctx = context.WithValue(ctx, http.LocalAddrContextKey, nil) // so that the loopback checks do not apply
	request, err := http.NewRequestWithContext(ctx, http.MethodPut, path, bytes.NewReader(text))
	if err != nil {
		return nil, err
	}
	response := newRecorder()
	b.handler.ServeHTTP(response, request)
	if response.status != http.StatusOK {
		return nil, cluster.Errorf(cluster.Code(response.header.Get(cluster.HeaderError)), "%s", response.body.String())
	}
	return response.body.Bytes(), nil
}
