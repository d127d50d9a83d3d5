// This file limits the cost of remote webhooks, which need no token.

package web

import (
	"net/http"
	"net/netip"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/projects"
	"github.com/cluster/cluster/server/web/internal/ratelimit"
)

// maxWebhookBody limits the body of a webhook, in bytes.
const maxWebhookBody = maxRegistration

// webhookLimiter rate-limits the webhooks without a valid signature, on the agent that receives them.
// The zero value is ready for concurrent use.
type webhookLimiter struct {
	// Unsigned requests are counted separately, so that they cannot block a Git server that shares
	// their address, as behind a proxy.
	unsigned, signed ratelimit.HostLimiter
}

// serve passes a signed webhook to next, which has the leader verify it. It rejects an unsigned one
// without reading its body.
func (l *webhookLimiter) serve(rw http.ResponseWriter, hr *http.Request, next http.Handler) {
	from, _ := netip.ParseAddrPort(hr.RemoteAddr)
	host, signed, limiter := ratelimit.HostKey(from.Addr()), projects.HasSignature(hr.Header), &l.unsigned
	if signed {
		limiter = &l.signed
	}
	w := &responseWriter{ResponseWriter: rw, control: http.NewResponseController(rw)}
	w.setBodyDeadline(hr)
	switch wait := limiter.Reserve(host, time.Now()); {
	case wait > 0:
		w.Header().Set("Retry-After", strconv.Itoa(int(wait/time.Second)+1))
		WriteError(w, &statusError{http.StatusTooManyRequests, cluster.Errorf(cluster.CodeRejected,
			"read webhook: too many requests without a valid signature: check the webhook's secret, and retry later")})
	case !signed:
		WriteError(w, cluster.Errorf(cluster.CodeInvalid, "read webhook: it has no signature: "+
			"enter the secret that `cluster project update NAME -webhook` prints in the webhook's settings"))
	case hr.ContentLength > maxWebhookBody:
		WriteError(w, cluster.Errorf(cluster.CodeTooLarge, "read webhook: it exceeds the limit of %d MB, "+
			"so the next poll deploys this push", maxWebhookBody>>20))
	default:
		hr.Body = http.MaxBytesReader(rw, hr.Body, maxWebhookBody)
		if next.ServeHTTP(w, hr); w.status == http.StatusNoContent {
			limiter.Refund(host)
		}
	}
}
