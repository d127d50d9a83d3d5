// Package transient decides which failed API requests are retried, and for how long.
package transient

import (
	"errors"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// ReconnectTimeout is how long a client that follows a change or a log tolerates an unreachable
// agent.
const ReconnectTimeout = time.Minute

// The backoff range for reconnecting to an agent.
const (
	MinBackoff = 100 * time.Millisecond
	MaxBackoff = 2 * time.Second
)

// Is reports whether a request failed because the agent, the leader or a node was unreachable, so
// that the same request can succeed later. err must come from a request: an error that is not a
// server's response counts as a broken connection.
func Is(err error) bool {
	if coded, ok := errors.AsType[*cluster.Error](err); ok {
		return coded.Code == cluster.CodeUnavailable
	}
	return err != nil && !errors.As(err, new(*api.VariableConflict))
}
