package ingress

import (
	"context"

	"github.com/cluster/cluster/cluster/figure"
	"github.com/cluster/cluster/cluster/route"
)

// Together calls [route.MergeStates].
//
// Deprecated: Use [route.MergeStates].
func Together(states []State) (routes []RouteState, problems []route.Problem) {
	converted := make([]route.IngressState, len(states))
	for i, s := range states {
		converted[i] = route.IngressState(s)
	}
	return route.MergeStates(converted)
}

// Feed is the former name of [RoutingConfig].
//
// Deprecated: Use [RoutingConfig].
type Feed = RoutingConfig

// Entry is the former name of [Listener].
//
// Deprecated: Use [Listener].
type Entry = Listener

// Feed is the former name of [Client.Configure].
//
// Deprecated: Use [Client.Configure].
func (c Client) Feed(ctx context.Context, f RoutingConfig) error {
	return c.Configure(ctx, f)
}

// ConfigureJSON is like [Client.Configure], but takes the configuration as JSON.
//
// Deprecated: Use an [Updater], which encodes only what has changed.
func (c Client) ConfigureJSON(ctx context.Context, text []byte) error {
	return c.call(ctx, "feed", text, nil)
}

// FeedText is the former name of [Client.ConfigureJSON].
//
// Deprecated: Use an [Updater].
func (c Client) FeedText(ctx context.Context, text []byte) error {
	return c.ConfigureJSON(ctx, text)
}

// Needs is the former name of [Client.Pending].
//
// Deprecated: Use [Client.Pending].
func (c Client) Needs(ctx context.Context) (Pending, error) {
	return c.Pending(ctx)
}

// Needs is the former name of [Pending].
//
// Deprecated: Use [Pending].
type Needs = Pending

// ErrAway is the former name of [ErrNotRunning].
//
// Deprecated: Use [ErrNotRunning].
var ErrAway = ErrNotRunning

// Steps is the former name of [LatencyBuckets].
//
// Deprecated: Use [LatencyBuckets].
var Steps = LatencyBuckets

// Figures is the former name of [State.Metrics].
//
// Deprecated: Use [State.Metrics].
func (s State) Figures() (all []figure.Sample) {
	return s.Metrics()
}
