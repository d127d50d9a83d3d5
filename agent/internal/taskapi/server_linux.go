// This file serves the API on the socket of one task.

package taskapi

import (
	"context"
	"fmt"
	"log/slog"
	"net/http"

	"golang.org/x/net/netutil"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/web"
)

// maxConns limits the connections of one task, so that it cannot use up the agent's file
// descriptors. Further connections wait.
const maxConns = 100

// Server implements work.TaskAPI.
type Server struct {
	API    http.Handler
	Logger *slog.Logger
}

// Listen creates the socket in secretsDir. The caller must call serve, which serves the socket until
// ctx is done and then closes it and its connections.
func (s Server) Listen(secretsDir string, alloc cluster.ID) (serve func(context.Context), err error) {
	listener, err := listen(secretsDir)
	if err != nil {
		return nil, fmt.Errorf("create %s: %w", cluster.TaskAPISocket, err)
	}
	return func(ctx context.Context) {
		server := web.HTTPServer(ctx, web.TaskAuth(s.API, alloc), s.Logger)
		defer context.AfterFunc(ctx, func() { server.Close() })()
		if err := server.Serve(netutil.LimitListener(listener, maxConns)); ctx.Err() == nil {
			s.Logger.Warn("cannot serve the task API; restart the task to get a new socket", "alloc", alloc.String(), "err", err)
		}
		server.Close()
	}, nil
}
