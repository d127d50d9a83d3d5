package link

import (
	"context"
	"net"
	"net/http"
	"time"

	"github.com/cluster/cluster/cluster"
)

// Beater is the former name of [HeartbeatClient].
//
// Deprecated: Use [HeartbeatClient].
type Beater = HeartbeatClient

// Beater is the former name of [Dialer.HeartbeatClient].
//
// Deprecated: Use [Dialer.HeartbeatClient].
func (d *Dialer) Beater(server cluster.ID) *HeartbeatClient {
	return d.HeartbeatClient(server)
}

// Standing is the former name of [HeartbeatReply].
//
// Deprecated: Use [HeartbeatReply].
type Standing = HeartbeatReply

// Crowd is the former name of [ConnLimiter].
//
// Deprecated: Use [ConnLimiter].
type Crowd = ConnLimiter

// NewCrowd is the former name of [NewConnLimiter].
//
// Deprecated: Use [NewConnLimiter].
func NewCrowd(maxTotal, maxPerHost int) *ConnLimiter {
	return NewConnLimiter(maxTotal, maxPerHost)
}

// Port is the former name of [Mux].
//
// Deprecated: Use [Mux].
type Port = Mux

// NewPort is the former name of [NewMux].
//
// Deprecated: Use [NewMux].
func NewPort(c PortConfig) *Mux {
	return NewMux(c)
}

// KeyringNews is the former name of [KeyringUpdate].
//
// Deprecated: Use [KeyringUpdate].
type KeyringNews = KeyringUpdate

// ServeBeats is the former name of [ServeHeartbeats].
//
// Deprecated: Use [ServeHeartbeats].
func ServeBeats(ctx context.Context, listener net.Listener, renew Renew) error {
	return ServeHeartbeats(ctx, listener, renew)
}

// MostPassed is the former name of [MaxRelayBatch].
//
// Deprecated: Use [MaxRelayBatch].
const MostPassed = MaxRelayBatch

// Pass is the former name of [Dialer.RelayHeartbeats].
//
// Deprecated: Use [Dialer.RelayHeartbeats].
func (d *Dialer) Pass(ctx context.Context, leader cluster.ID, nodes []cluster.ID) ([]HeartbeatReply, error) {
	return d.RelayHeartbeats(ctx, leader, nodes)
}

// PassHandler is the former name of [RelayHandler].
//
// Deprecated: Use [RelayHandler].
func PassHandler(renew func(context.Context, cluster.ID) (HeartbeatReply, error)) (path string, handler http.Handler) {
	return RelayHandler(renew)
}

// Carry is the former name of [Dialer.Forward].
//
// Deprecated: Use [Dialer.Forward].
func (d *Dialer) Carry(id cluster.ID, w http.ResponseWriter, r *http.Request) error {
	return d.Forward(id, w, r)
}

// Ask is the former name of [Dialer.GetJSON].
//
// Deprecated: Use [Dialer.GetJSON].
func (d *Dialer) Ask(ctx context.Context, id cluster.ID, path string, value any) error {
	return d.GetJSON(ctx, id, path, value)
}

// Reached is the former name of [Dialer.Probe].
//
// Deprecated: Use [Dialer.Probe].
func (d *Dialer) Reached(ctx context.Context, id cluster.ID) bool {
	return d.Probe(ctx, id)
}

// Reaches is the former name of [Dialer.ProbeVia].
//
// Deprecated: Use [Dialer.ProbeVia].
func (d *Dialer) Reaches(ctx context.Context, via, target cluster.ID) (bool, error) {
	return d.ProbeVia(ctx, via, target)
}

// ReachHandler is the former name of [Dialer.ProbeHandler].
//
// Deprecated: Use [Dialer.ProbeHandler].
func (d *Dialer) ReachHandler() (path string, handler http.Handler) {
	return d.ProbeHandler()
}

// First is the former name of [Dialer.FirstReachable].
//
// Deprecated: Use [Dialer.FirstReachable].
func (d *Dialer) First(ctx context.Context, nodes []cluster.ID) (first cluster.ID, failures map[cluster.ID]error) {
	return d.FirstReachable(ctx, nodes)
}

// Await is the former name of [Dialer.HoldReverseConn].
//
// Deprecated: Use [Dialer.HoldReverseConn].
func (d *Dialer) Await(ctx context.Context, server cluster.ID, serve func(net.Conn)) error {
	return d.HoldReverseConn(ctx, server, serve)
}

// ServeHidden is the former name of [Dialer.ServeReverseConns].
//
// Deprecated: Use [Dialer.ServeReverseConns].
func (d *Dialer) ServeHidden(ctx context.Context, listener net.Listener) error {
	return d.ServeReverseConns(ctx, listener)
}

// Waiting is the former name of [IdleReverseConns].
//
// Deprecated: Use [IdleReverseConns].
const Waiting = IdleReverseConns

// ClockWords is the former name of [ClockSkewWarning].
//
// Deprecated: Use [ClockSkewWarning].
func ClockWords(server, sentAt, receivedAt time.Time) string {
	return ClockSkewWarning(server, sentAt, receivedAt)
}

// Kept is the former name of [Login.FileContent].
//
// Deprecated: Use [Login.FileContent].
func (l Login) Kept() string {
	return l.FileContent()
}

// ParseKept is the former name of [ParseLoginFile].
//
// Deprecated: Use [ParseLoginFile].
func ParseKept(text string) (Login, error) {
	return ParseLoginFile(text)
}

// JoinAnswer is the former name of [JoinResponse].
//
// Deprecated: Use [JoinResponse].
type JoinAnswer = JoinResponse

// RenewAnswer is the former name of [RenewResponse].
//
// Deprecated: Use [RenewResponse].
type RenewAnswer = RenewResponse

// Beats is the former name of [Mux.Heartbeats].
//
// Deprecated: Use [Mux.Heartbeats].
func (m *Mux) Beats() net.Listener {
	return m.Heartbeats()
}

// Hidden is the former name of [Mux.ReverseConns].
//
// Deprecated: Use [Mux.ReverseConns].
func (m *Mux) Hidden() net.Listener {
	return m.ReverseConns()
}
