// This file renews a node's certificate.

package link

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/hostclock"
	"github.com/cluster/cluster/server/pki"
)

// Renewal configures how a node renews its certificate.
type Renewal struct {
	Identity *Identity
	// Ask requests a certificate over a member connection, which needs a certificate that is still
	// valid. It may be nil. key is the node's public key in DER, and the result is PEM.
	Ask func(ctx context.Context, key []byte) (certificate []byte, err error)
	// Addresses returns possible addresses of the servers' port 4647, for a node whose certificate
	// has expired.
	Addresses func() []string
	Dial      DialFunc         // nil uses the host's network
	Clock     *hostclock.Clock // decides when the certificate is due; nil trusts the host's clock
	Logger    *slog.Logger
}

// renewalInterval is how often KeepCertificate checks the certificate. It is short, to handle a
// clock that was corrected by years.
const renewalInterval = time.Minute

// expiredRetryDelay is the time between attempts while the certificate is expired, which cuts the
// node off.
const expiredRetryDelay = 5 * time.Second

// clockSkewRenewalDelay is the delay after a renewal that leaves the certificate still due, because
// this host's clock or the issuer's is wrong. A change of the clock ends it.
const clockSkewRenewalDelay = 10 * time.Minute

// KeepCertificate renews the node's certificate when half of its lifetime has passed, even if it
// has expired, until ctx is done. Failures are logged and retried.
func KeepCertificate(ctx context.Context, r Renewal) error {
	failing, skewed := failureLog{logger: r.Logger}, false
	for ctx.Err() == nil {
		delay, clockChanged, now := renewalInterval, r.Clock.Changed(), r.assumedTime()
		if !r.Identity.Due(now) {
			failing.reset()
			skewed = false
			select {
			case <-ctx.Done():
			case <-time.After(delay):
			case <-r.Identity.becameOutdated:
			}
			continue
		}
		err := r.RenewIfDue(ctx, now)
		if err == nil {
			failing.reset()
			if leaf := r.Identity.Leaf(); r.Identity.Due(r.Clock.Now()) {
				delay = clockSkewRenewalDelay
				if !skewed {
					r.Logger.Warn("this host's clock is outside the validity period of the renewed node certificate; correct the clock", "until", leaf.NotAfter)
				}
			}
			skewed = delay == clockSkewRenewalDelay
		} else if ctx.Err() == nil {
			failing.add(err, r.Identity.Leaf().NotAfter)
			if r.assumedTime().After(r.Identity.Leaf().NotAfter) {
				delay = expiredRetryDelay
			}
		}
		if timeutil.Sleep(ctx, min(delay, renewalInterval)); delay > renewalInterval {
			select {
			case <-ctx.Done():
			case <-time.After(delay - renewalInterval):
			case <-clockChanged:
			}
		}
	}
	return nil
}

// failureLog logs each cause of failed renewals once. It is an error only after renewalInterval, because
// a node often boots before the servers.
type failureLog struct {
	logger *slog.Logger
	since  time.Time // of the first failure in a row
	text   string    // of the last failure
	level  slog.Level
}

func (f *failureLog) reset() { *f = failureLog{logger: f.logger} }

func (f *failureLog) add(err error, expiry time.Time) {
	level := slog.LevelWarn
	if f.since.IsZero() {
		f.since = time.Now()
	} else if time.Since(f.since) >= renewalInterval {
		level = slog.LevelError
	}
	if f.text != err.Error() || f.level != level {
		f.logger.Log(context.Background(), level, "cannot renew the node certificate, retrying", "until", expiry, "err", err)
	}
	f.text, f.level = err.Error(), level
}

// assumedTime returns the node's time, or a time after the expiry of a certificate that is outdated.
func (r *Renewal) assumedTime() time.Time {
	if r.Identity.outdated.Load() {
		return r.Identity.Leaf().NotAfter.Add(time.Second)
	}
	return r.Clock.Now()
}

// RenewIfDue renews the node's certificate if it is due.
func (r *Renewal) RenewIfDue(ctx context.Context, now time.Time) error {
	if !r.Identity.Due(now) {
		return nil
	}
	certificate, err := r.renew(ctx, now.After(r.Identity.Leaf().NotAfter))
	if err != nil {
		return fmt.Errorf("renew node certificate: %w", err)
	}
	return r.Identity.Install(certificate)
}

// renew requests a certificate. With an expired one it starts at the join port, because the servers
// reject a member connection, and that is retried for seconds.
func (r *Renewal) renew(ctx context.Context, expired bool) ([]byte, error) {
	if r.Ask == nil {
		return r.renewAtJoinPort(ctx)
	}
	if r.Addresses == nil || len(r.Addresses()) == 0 {
		return r.renewAsMember(ctx)
	}
	if !expired {
		if certificate, err := r.renewAsMember(ctx); err == nil {
			return certificate, nil
		}
	}
	certificate, err := r.renewAtJoinPort(ctx)
	if err != nil && expired { // it may have expired only by this host's clock
		if certificate, err := r.renewAsMember(ctx); err == nil {
			return certificate, nil
		}
	}
	return certificate, err
}

func (r *Renewal) renewAsMember(ctx context.Context) ([]byte, error) {
	key, err := r.Identity.PublicDER()
	if err != nil {
		return nil, err
	}
	return r.Ask(ctx, key)
}

func (r *Renewal) renewAtJoinPort(ctx context.Context) ([]byte, error) {
	var failures error = cluster.Errorf(cluster.CodeUnavailable, "no known servers")
	dial := r.Dial
	if dial == nil {
		dial = (&net.Dialer{Timeout: dialTimeout}).DialContext
	}
	client := joinClient{dial: dial, fingerprint: pki.Fingerprint(r.Identity.Authority()), clientCert: r.Identity.certificate.Load()}
	for _, address := range r.Addresses() {
		var response RenewResponse
		start := time.Now()
		err := client.post(ctx, address, PathRenew, struct{}{}, &response)
		if err == nil {
			if warning := ClockSkewWarning(time.Unix(0, response.Time), start, time.Now()); warning != "" {
				r.Logger.Warn("the certificate was renewed, but " + warning)
			}
			return []byte(response.Certificate), nil
		}
		failures = fmt.Errorf("%s: %w", address, err)
		if code := cluster.CodeOf(err); code == cluster.CodeForbidden {
			break // a server has rejected the node
		}
	}
	return nil, failures
}
