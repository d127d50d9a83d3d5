// This file moves renewals into the window that the CA suggests (ARI, RFC 9773). That is how a CA
// announces a revocation.
//
// Each node queries the CA itself and picks the same time in the window, so a record is written only
// when the window moves.

package certificate

import (
	"cmp"
	"context"
	"time"

	"github.com/cluster/cluster/cluster/route"
)

const (
	// ariInterval is the time between queries for a certificate, unless the CA specifies one
	// between minARIInterval and maxARIInterval.
	ariInterval, minARIInterval, maxARIInterval = 6 * time.Hour, time.Minute, 12 * time.Hour
	// ariRetryDelay is the time until the next query after a failure.
	ariRetryDelay = time.Hour
	// maxEarlyOrdersPerDay keeps a CA whose windows are always in the past from causing an endless
	// series of orders.
	maxEarlyOrdersPerDay = 3
)

// ariCheck is this node's schedule for the queries about one certificate.
type ariCheck struct {
	chain string // the certificate; a new one is queried at once
	next  time.Time
}

// planARIChecks returns the certificates to query now, and the time of the next query or zero.
func planARIChecks(v *planInput, checks map[string]ariCheck) (due []certRequest, wakeAt time.Time) {
	for _, w := range v.requests {
		rec := v.records[w.name]
		if w.source != route.SourceACME || !v.now.Before(v.expiry(w)) || rec.currentStatus().From != w.issuer || rec.Claim != "" || rec.Asked || rec.isRetracted() {
			continue
		}
		at := v.caBackoffUntil
		if check := checks[w.name]; check.chain == rec.Chain {
			at = latest(at, check.next)
		}
		if at.After(v.now) {
			wakeAt = earliest(wakeAt, at)
			continue
		}
		w.observed = rec
		due = append(due, w)
	}
	return due, wakeAt
}

// takeARIChecks returns the result of planARIChecks. If that has certificates, the caller must pass
// them to checkRenewalInfo and then release ariKey.
func (m *Manager) takeARIChecks(now time.Time) (due []certRequest, wakeAt time.Time) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.ACME == nil || m.busy[ariKey] {
		return nil, time.Time{}
	}
	v := m.planInputLocked(now)
	for name := range m.ariChecks {
		if v.records[name] == nil {
			delete(m.ariChecks, name)
		}
	}
	if due, wakeAt = planARIChecks(&v, m.ariChecks); len(due) > 0 {
		m.busy[ariKey] = true
	}
	return due, wakeAt
}

// checkRenewalInfo queries the CA about the certificates in turn. After a failure the renewal time
// stays as it is.
func (m *Manager) checkRenewalInfo(ctx context.Context, due []certRequest) {
	client, err := m.httpClient()
	var dir *caDirectory
	if err == nil {
		defer client.CloseIdleConnections()
		dir, err = fetchDirectory(ctx, client, m.ACME.Authority)
	}
	failure, outage := err, err != nil
	for _, w := range due {
		wait := maxARIInterval
		if id := renewalID(w.observed.Chain); outage {
			wait = ariRetryDelay
		} else if dir.RenewalInfo != "" && id != "" {
			window, requested, err := fetchRenewalWindow(ctx, client, dir, id)
			wait = min(max(cmp.Or(requested, ariInterval), minARIInterval), maxARIInterval)
			if err != nil {
				failure, wait = err, max(requested, ariRetryDelay)
				_, outage = outageDelay(err, time.Now())
			} else if m.storeRenewalWindow(ctx, w, window) != nil {
				wait = minARIInterval
			}
		}
		m.mu.Lock()
		m.ariChecks[w.name] = ariCheck{w.observed.Chain, time.Now().Add(wait)}
		m.mu.Unlock()
	}
	if failure != nil && ctx.Err() == nil {
		m.Logger.Warn("cannot fetch renewal information from the CA; certificates are renewed as planned", "err", failure)
	}
}

// storeRenewalWindow updates the certificate's renewal time, if the window changes it.
func (m *Manager) storeRenewalWindow(ctx context.Context, w certRequest, window renewalWindow) error {
	rec, now := m.lookupRecord(namePrefix+w.name), time.Now()
	if rec == nil || rec.Chain != w.observed.Chain || rec.Claim != "" || rec.Asked || rec.isRetracted() {
		return nil // it is being replaced
	}
	at, before := suggestedRenewalTime(w.name, rec, window), renewalTime(w.name, rec)
	if at.Equal(rec.RenewAt) || !at.After(now) && !before.After(now) {
		return nil
	}
	if !at.After(now) {
		m.Logger.Info("the CA requests an early renewal", "name", w.name)
	}
	return m.newRecordWriter(w.name, rec).update(ctx, nil, func(f *certState) {
		f.RenewAt = at
		f.mutableStatus().Next = latest(at, f.Next)
	})
}

// suggestedRenewalTime returns a time in the window that depends only on the name. It leaves at
// least a tenth of the certificate's lifetime for retries.
func suggestedRenewalTime(name string, rec *cachedRecord, window renewalWindow) time.Time {
	s := rec.currentStatus()
	at := window.Start.Add(window.End.Sub(window.Start) / 1000 * nameJitter(name))
	at = earliest(at, s.Ends.Add(-s.Ends.Sub(s.Begins)/10))
	if limit := rateLimitEnd(rec.Orders, maxEarlyOrdersPerDay, 24*time.Hour); !limit.IsZero() {
		at = latest(at, earliest(limit, defaultRenewalTime(name, s)))
	}
	return at.UTC().Truncate(time.Second)
}
