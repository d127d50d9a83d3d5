package web

import (
	"context"
	"net/http"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/cluster/figure"
)

// Visitor is the former name of [HostIdentity].
//
// Deprecated: Use [HostIdentity].
type Visitor = HostIdentity

// Standing is the former name of [HostRole].
//
// Deprecated: Use [HostRole].
type Standing = HostRole

// Unseen is the former name of [Unidentified].
//
// Deprecated: Use [Unidentified].
const Unseen = Unidentified

// RemoteVisitor is the former name of [RemoteIdentity].
//
// Deprecated: Use [RemoteIdentity].
func RemoteVisitor(address string) HostIdentity {
	return RemoteIdentity(address)
}

// AsVisitor is the former name of [WithHostIdentity].
//
// Deprecated: Use [WithHostIdentity].
func AsVisitor(ctx context.Context, identify func() HostIdentity) context.Context {
	return WithHostIdentity(ctx, identify)
}

// Carry is the former name of [ForwardFunc].
//
// Deprecated: Use [ForwardFunc].
type Carry = ForwardFunc

// Refuse is the former name of [WriteError].
//
// Deprecated: Use [WriteError].
func Refuse(w http.ResponseWriter, err error) {
	WriteError(w, err)
}

// Deferred is the former name of [DelegatedAuth].
//
// Deprecated: Use [DelegatedAuth].
func Deferred(local http.Handler, forward ForwardFunc) http.Handler {
	return DelegatedAuth(local, forward)
}

// Outside is the former name of [RemoteAuth].
//
// Deprecated: Use [RemoteAuth].
func Outside(next http.Handler) http.Handler {
	return RemoteAuth(next)
}

// Introduced is the former name of [WebSocketAuth].
//
// Deprecated: Use [WebSocketAuth].
func Introduced(next http.Handler) http.Handler {
	return WebSocketAuth(next)
}

// KeepEvents is the former name of [StreamEventsWithFailover].
//
// Deprecated: Use [StreamEventsWithFailover].
func KeepEvents(w http.ResponseWriter, hr *http.Request, forward ForwardFunc) error {
	return StreamEventsWithFailover(w, hr, forward)
}

// PassOn is the former name of [PrepareForward].
//
// Deprecated: Use [PrepareForward].
func PassOn(hr *http.Request) (*http.Request, error) {
	return PrepareForward(hr)
}

// AskNode is the former name of [CallNode].
//
// Deprecated: Use [CallNode].
func AskNode(ctx context.Context, self, node cluster.ID, reach func(cluster.ID) (ForwardFunc, error), method, url string, body []byte, out any) error {
	return CallNode(ctx, self, node, reach, method, url, body, out)
}

// Guard is the former name of [CheckRequest].
//
// Deprecated: Use [CheckRequest].
func Guard(r *http.Request) error {
	return CheckRequest(r)
}

// TaskFaults is the former name of [TaskProblems].
//
// Deprecated: Use [TaskProblems].
type TaskFaults = TaskProblems

// Figures is the former name of [JoinPort.Metrics].
//
// Deprecated: Use [JoinPort.Metrics].
func (p *JoinPort) Figures() []figure.Sample {
	return p.Metrics()
}
