// This file starts ACME orders, and stores their results and backoff.

package certificate

import (
	"context"
	mathrand "math/rand/v2"
	"slices"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

const (
	// orderTimeout limits an order. dnsOrderTimeout applies to dns-01, which waits for the hook and
	// for DNS propagation.
	orderTimeout, dnsOrderTimeout = 3 * time.Minute, 15 * time.Minute
	// propagationDelay is the time allowed for a tls-alpn-01 response to reach every ingress.
	// http-01 needs no delay, because the ingress waits for unknown tokens.
	propagationDelay = 500 * time.Millisecond
	// unresolvedTimeout is how long to wait for a name to resolve before ordering anyway. This host
	// may use different DNS servers than the CA.
	unresolvedTimeout = 10 * time.Minute
	// unresolvedPollInterval is the interval between lookups during that wait.
	unresolvedPollInterval = 30 * time.Second
)

// order orders a certificate for the name, unless another node is already doing so. It stores the
// outcome in the name's record.
func (m *Manager) order(ctx context.Context, w certRequest) {
	c := m.newRecordWriter(w.name, w.observed)
	if w.observed != nil && w.observed.isRetracted() {
		m.postponeOnError(w.name, c.update(ctx, nil, func(f *certState) {
			f.Idle = false
			if f.Chain != "" {
				f.setStatus(w, "", renewalTime(w.name, &cachedRecord{certState: *f}).UTC().Truncate(time.Second))
			}
		}))
		return
	}
	if !w.heldUntil.IsZero() {
		m.postponeOnError(w.name, c.update(ctx, nil, func(f *certState) { f.setStatus(w, w.reason, w.heldUntil) }))
		return
	}
	now := time.Now()
	var found preflightResult
	if !m.usesDNS01(w.name) && !isAddress(w.name) {
		found = m.preflight(ctx, w.name)
	}
	if absent := c.state.Absent; found.absent && !c.state.Asked && (absent.IsZero() || now.Sub(absent) < unresolvedTimeout || now.Before(c.state.Next)) {
		if absent.IsZero() {
			m.postponeOnError(w.name, c.update(ctx, nil, func(f *certState) {
				f.Absent = now
				f.setStatus(w, found.problem, now.Add(unresolvedTimeout))
			}))
		}
		m.postpone(w.name, unresolvedPollInterval)
		return
	}
	err := c.update(ctx, nil, func(f *certState) {
		f.Claim, f.Asked, f.Answers = m.Node, false, nil
		f.Orders = append(slices.DeleteFunc(f.Orders, func(at int64) bool { return now.Sub(time.Unix(at, 0)) > week }), now.Unix())
		if !found.absent {
			f.Absent = time.Time{}
		}
		f.setStatus(w, found.problem, time.Time{})
	})
	if err != nil {
		m.postponeOnError(w.name, err)
		return
	}
	m.Logger.Info("ordering certificate", "name", w.name)
	if found.problem != "" {
		m.Logger.Warn("DNS check found a problem; the ACME order may fail", "name", w.name, "why", found.problem)
	}

	limit := orderTimeout
	if m.usesDNS01(w.name) {
		limit = dnsOrderTimeout + 2*m.ACME.PropagationTimeout // it may wait for another order's record first
	}
	work, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	var renewer sync.WaitGroup
	renewer.Go(func() { c.renewLease(work, cancel) })
	attempt := &orderAttempt{manager: m, record: c, request: w, dnsProblem: found.problem}
	got, err := attempt.obtain(work)
	cancel()
	renewer.Wait()
	if ctx.Err() != nil {
		return // another node, or this one after a restart, takes over
	}
	m.recordOrderResult(ctx, attempt, got, err)
}

// retract records that the certificate is no longer ordered or renewed, because the settings
// provide no issuer for it.
func (m *Manager) retract(ctx context.Context, w certRequest) {
	now := time.Now()
	m.postponeOnError(w.name, m.newRecordWriter(w.name, w.observed).update(ctx, nil, func(f *certState) {
		f.Claim, f.Asked, f.Answers = "", false, nil
		if f.Idle = f.shouldHide(w.reason, now); !f.Idle {
			f.setStatus(w, w.reason, time.Time{})
		}
	}))
}

// storeBackoff is the delay before the result of an order is stored again.
var storeBackoff = timeutil.Backoff{Min: 100 * time.Millisecond, Max: 10 * time.Second}

// recordOrderResult stores the certificate, or the failure and its backoff.
func (m *Manager) recordOrderResult(ctx context.Context, attempt *orderAttempt, got *parsedCert, err error) {
	c, w := attempt.record, attempt.request
	edit := func(f *certState) {
		f.clearOrder()
		f.setCertificate(got, w)
	}
	var secret []byte
	if err == nil {
		secret = got.key
		m.Logger.Info("certificate issued", "name", w.name, "until", got.leaf.NotAfter)
	} else {
		failure := classifyError(err, attempt, m.ACME)
		if attempt.dnsProblem != "" && !failure.transient {
			failure.text += "; " + attempt.dnsProblem
		}
		now, jitter := time.Now(), mathrand.Float64()
		edit = func(f *certState) {
			f.recordFailure(failure, attempt.counted, now, jitter)
			f.setStatus(w, failure.text, f.Next)
		}
		next := c.state.clone()
		edit(&next)
		m.Logger.Warn("certificate order failed; any existing certificate is still served", "name", w.name, "err", failure.text, "until", next.Next)
		if failure.accountWide {
			m.backOffAccount(ctx, next.Barred)
		}
	}
	// Retry, so that an issued certificate is not lost during a leader election.
	for wait := storeBackoff.Min; ; wait = storeBackoff.Next(wait) {
		if err := c.update(ctx, secret, edit); err == nil || cluster.CodeOf(err) == cluster.CodeConflict && secret == nil {
			return
		} else if cluster.CodeOf(err) == cluster.CodeConflict {
			waitCtx, stop := context.WithTimeout(ctx, leaseTimeout)
			m.waitForChange(waitCtx, c.key, c.index)
			stop()
			c = m.newRecordWriter(w.name, m.lookupRecord(c.key))
		}
		if !timeutil.Sleep(ctx, wait) {
			return
		}
	}
}

// postponeOnError postpones the name briefly if writing its record failed. After a conflict, write
// has waited already.
func (m *Manager) postponeOnError(name string, err error) {
	if err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
		m.Logger.Debug("certificate order is waiting for the servers", "name", name, "err", err)
		m.postpone(name, 5*time.Second+mathrand.N(5*time.Second))
	}
}

// setStatus updates the user-visible status.
func (s *certState) setStatus(w certRequest, problem string, next time.Time) {
	status := s.mutableStatus()
	if s.Chain == "" {
		status.Names, status.Source, status.From = []string{w.name}, w.source, w.issuer
	}
	status.Trouble, status.Next = problem, next
}

// clearOrder resets the lease, challenge and backoff state after a certificate is issued.
func (s *certState) clearOrder() {
	s.Claim, s.Asked, s.Answers, s.Failures, s.Next, s.Barred, s.Absent = "", false, nil, 0, time.Time{}, time.Time{}, time.Time{}
	s.Outages = 0
}

// recordFailure ends the order in progress and sets the backoff. counted tells whether the CA may
// have counted the order against its rate limits. jitter is between 0 and 1.
func (s *certState) recordFailure(failure orderFailure, counted bool, now time.Time, jitter float64) {
	s.Claim, s.Answers, s.Barred = "", nil, time.Time{}
	var wait time.Duration
	if failure.transient {
		s.Outages++
		wait = orderBackoff(s.Outages, true, jitter)
		if !counted && len(s.Orders) > 0 { // the order was entered at its start, in case this node crashed
			s.Orders = s.Orders[:len(s.Orders)-1]
		}
	} else {
		s.Failures, s.Outages = s.Failures+1, 0
		wait = orderBackoff(s.Failures, false, jitter)
	}
	if failure.retryAfter > 0 {
		s.Barred = now.Add(failure.retryAfter + time.Second).UTC().Truncate(time.Second)
	}
	s.Next = latest(now.Add(wait), s.Barred, rateLimitEnd(s.Orders, maxOrdersPerNameHour, time.Hour)).UTC().Truncate(time.Second)
}

// setCertificate replaces the certificate and schedules its renewal.
func (s *certState) setCertificate(got *parsedCert, w certRequest) {
	s.Chain, s.Idle, s.RenewAt = string(got.chain), false, time.Time{}
	*s.mutableStatus() = cluster.CertificateStatus{Names: got.names, Source: w.source, From: w.issuer, Begins: got.leaf.NotBefore.UTC(), Ends: got.leaf.NotAfter.UTC()}
	rec := cachedRecord{certState: *s}
	s.Status[0].Next = renewalTime(w.name, &rec).UTC().Truncate(time.Second)
}
