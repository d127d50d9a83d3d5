// This file synchronizes records with the shared store: the local cache, order leases, node reports
// and garbage collection.

package certificate

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
	"github.com/cluster/cluster/internal/timeutil/wakeup"
)

// storeWarnDelay is how long the servers may be unavailable before a warning is logged.
const storeWarnDelay = 10 * time.Second

// watchStore keeps the cache up to date with blocking queries until ctx is done.
func (m *Manager) watchStore(ctx context.Context) {
	backoff := timeutil.Backoff{Min: 200 * time.Millisecond, Max: 2 * time.Second}
	var index uint64
	var since time.Time // start of the current outage
	wait, warned := backoff.Min, false
	for ctx.Err() == nil {
		records, now, err := m.Store.Read(ctx, index)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			m.updateCache(records, now)
			index, wait, since, warned = now, backoff.Min, time.Time{}, false
			continue
		}
		if cluster.CodeOf(err) == cluster.CodeNotFound {
			err = cluster.Errorf(cluster.CodeUnavailable, "the servers run an older version that does not support certificates: upgrade them first")
		}
		m.mu.Lock()
		first := m.storeErr == nil
		m.storeErr, m.storeQueried = err, true
		m.mu.Unlock()
		if first {
			since = time.Now()
			wakeup.Send(m.wake)
		}
		if !warned && time.Since(since) > storeWarnDelay { // the servers may not know a node that is still starting
			warned = true
			m.Logger.Warn("cannot fetch certificates from the servers; serving the cached ones", "err", err)
		}
		timeutil.Sleep(ctx, wait+rand.N(wait/4))
		wait = backoff.Next(wait)
	}
}

// updateCache replaces the cache with the records as of index.
func (m *Manager) updateCache(records []cluster.CertificateRecord, index uint64) {
	now := time.Now()
	m.mu.Lock()
	defer m.mu.Unlock()
	next := map[string]*cachedRecord{}
	for _, record := range records {
		before := m.records[record.Key]
		if before != nil && before.Index == record.Index {
			next[record.Key] = before
			continue
		}
		cached, err := decodeRecord(record, now)
		if err != nil {
			m.Logger.Error("cannot decode certificate record", "file", record.Key, "err", err)
			continue
		}
		next[record.Key] = cached
	}
	for key, before := range m.records { // this node's recent writes may be newer than the response
		if before.Index > index && now.Sub(before.seenAt) < 10*time.Second {
			next[key] = before
		}
	}
	m.storeErr, m.storeQueried = nil, true
	m.replaceLocked(next)
}

func (m *Manager) replaceLocked(records map[string]*cachedRecord) {
	m.records = records
	close(m.recordsChanged)
	m.recordsChanged = make(chan struct{})
	wakeup.Send(m.wake)
}

// conflictWait is the longest wait for the record of a node that wrote first.
const conflictWait = time.Second

// write stores a record and adds it to the cache. Before it returns a conflict, it waits for the
// other node's record, so that the name stays pending and the next plan can see that record.
func (m *Manager) write(ctx context.Context, record cluster.CertificateRecord) (*cachedRecord, error) {
	index, err := m.Store.Write(ctx, record)
	if cluster.CodeOf(err) == cluster.CodeConflict {
		waitCtx, cancel := context.WithTimeout(ctx, conflictWait)
		defer cancel()
		_, _ = m.waitForChange(waitCtx, record.Key, record.Index)
	}
	if err != nil {
		return nil, err
	}
	record.Index = index
	written, err := decodeRecord(record, time.Now())
	if err != nil {
		return nil, err
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	if cached := m.records[record.Key]; cached == nil || cached.Index < index { // watchStore may have read a later write
		next := maps.Clone(m.records)
		next[record.Key] = written
		m.replaceLocked(next)
	}
	return written, nil
}

// lookupRecord returns the cached record for key, or nil.
func (m *Manager) lookupRecord(key string) *cachedRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.records[key]
}

// waitForChange waits until the record exists with a different index, or until ctx is done.
func (m *Manager) waitForChange(ctx context.Context, key string, index uint64) (*cachedRecord, error) {
	for {
		m.mu.Lock()
		cached, changed := m.records[key], m.recordsChanged
		m.mu.Unlock()
		if cached != nil && cached.Index != index {
			return cached, nil
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, ctx.Err()
		}
	}
}

// recordWriter updates one name's record by compare-and-swap. It is safe for concurrent use.
type recordWriter struct {
	manager *Manager
	key     string

	mu     sync.Mutex // guards the fields below, and is held during writes
	index  uint64
	state  certState
	secret []byte
}

// newRecordWriter returns a writer that starts from seen. If seen is outdated, the first update
// fails with a conflict.
func (m *Manager) newRecordWriter(name string, seen *cachedRecord) *recordWriter {
	c := &recordWriter{manager: m, key: namePrefix + name}
	if seen != nil {
		c.index, c.state, c.secret = seen.Index, seen.certState, seen.Secret
	}
	return c
}

// update applies edit to the state and writes it. A non-nil secret replaces the record's secret.
func (w *recordWriter) update(ctx context.Context, secret []byte, edit func(*certState)) error {
	w.mu.Lock()
	defer w.mu.Unlock()
	next := w.state.clone()
	edit(&next)
	next.By = w.manager.Node
	text, err := json.Marshal(&next)
	if err != nil {
		return err
	}
	if secret == nil {
		secret = w.secret
	}
	cached, err := w.manager.write(ctx, cluster.CertificateRecord{Key: w.key, Index: w.index, Text: text, Secret: secret})
	if err != nil {
		return err
	}
	w.index, w.state, w.secret = cached.Index, next, secret
	return nil
}

// renewLease rewrites the record periodically until ctx is done, to show that this node is alive.
// It calls cancel if another node has taken over.
func (w *recordWriter) renewLease(ctx context.Context, cancel context.CancelFunc) {
	for {
		if !timeutil.Sleep(ctx, leaseTimeout/3) {
			return
		}
		if err := w.update(ctx, nil, func(*certState) {}); cluster.CodeOf(err) == cluster.CodeConflict {
			cancel()
			return
		}
	}
}

// nodeReport publishes the statuses that only this node knows, so that any node can show them.
type nodeReport struct {
	cluster.CertificateFact
	At time.Time
}

const (
	// reportRefreshInterval is how often an unchanged report is rewritten. reportTTL is the age at
	// which the report of a departed node is deleted.
	reportRefreshInterval, reportTTL = 24 * time.Hour, 3 * 24 * time.Hour
)

// newReport returns a report of this node's custom certificates and of the names that have no
// issuer. It returns nil if no report needs to be written now.
func (m *Manager) newReport(files *fileCerts, now time.Time) *nodeReport {
	if m.Store == nil {
		return nil
	}
	r := &nodeReport{At: now.UTC().Truncate(time.Second)}
	r.Status = files.status(m.Node, now)
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.planInputLocked(now)
	total := len(r.Status)
	for _, w := range v.requests {
		if w.reason != "" && !now.Before(v.expiry(w)) { // otherwise the certificate's own status has the reason
			if total++; len(r.Status) <= maxReportBytes/minStatusBytes {
				r.Status = append(r.Status, m.placeholderStatusLocked(w))
			}
		}
	}
	r.Status = truncateStatus(r.Status, total)
	before := m.records[nodePrefix+m.Node]
	switch {
	case !m.storeQueried || m.wanted == nil, // the inputs are not known yet
		m.storeErr != nil || m.busy[nodePrefix] || now.Before(m.deferredUntil[nodePrefix]),
		before == nil && len(r.Status) == 0:
		return nil
	case before != nil:
		var old nodeReport
		if json.Unmarshal(before.Text, &old) == nil && now.Sub(old.At) < reportRefreshInterval && sameStatus(old.Status, r.Status) {
			return nil
		}
	}
	m.busy[nodePrefix] = true
	return r
}

// maxReportBytes limits the size of a report. The servers accept slightly more.
const maxReportBytes = 60 << 10

// minStatusBytes is less than the size of any status in a report.
const minStatusBytes = len(`{"Names":[""],"Source":""}`)

// truncateStatus returns the entries that fit into a report, plus one that counts the rest of the total.
func truncateStatus(all []cluster.CertificateStatus, total int) []cluster.CertificateStatus {
	size := 0
	for i := range all {
		text, _ := json.Marshal(&all[i]) // strings and times always encode
		if size += len(text) + 1; size > maxReportBytes {
			return append(all[:i:i], cluster.CertificateStatus{Names: []string{fmt.Sprintf("… and %d more", total-i)}, Source: all[i].Source,
				Trouble: "too many to list: fixing the problems above is likely to fix most of these too"})
		}
	}
	return all
}

func sameStatus(a, b []cluster.CertificateStatus) bool {
	text, err := json.Marshal(a)
	other, err2 := json.Marshal(b)
	return err == nil && err2 == nil && string(text) == string(other)
}

// writeReport stores this node's report.
func (m *Manager) writeReport(ctx context.Context, r *nodeReport) {
	text, err := json.Marshal(r)
	record := cluster.CertificateRecord{Key: nodePrefix + m.Node, Text: text}
	if before := m.lookupRecord(record.Key); before != nil {
		record.Index = before.Index
	}
	if err == nil {
		_, err = m.write(ctx, record)
	}
	m.postponeOnError(nodePrefix, err)
}

// collectGarbage deletes the records of unused names and departed nodes, and abandoned locks.
func (m *Manager) collectGarbage(ctx context.Context, now time.Time) {
	var old []cluster.CertificateRecord
	m.mu.Lock()
	for key, cached := range m.records {
		name, isName := strings.CutPrefix(key, namePrefix)
		if isName && !m.isWantedLocked(name) && cached.lastUsed().Add(week).Before(now) || strings.HasPrefix(key, nodePrefix) && cached.reportedAt().Add(reportTTL).Before(now) ||
			strings.HasPrefix(key, lockPrefix) && cached.seenAt.Add(time.Hour).Before(now) {
			old = append(old, cluster.CertificateRecord{Key: key, Index: cached.Index})
		}
	}
	m.mu.Unlock()
	for _, record := range old {
		if _, err := m.Store.Write(ctx, record); err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
			return // retried in an hour
		}
	}
}

// lastUsed returns the later of the certificate's expiry and the last order.
func (r *cachedRecord) lastUsed() time.Time {
	at := r.seenAt
	if len(r.Orders) > 0 {
		at = time.Unix(r.Orders[len(r.Orders)-1], 0)
	}
	if len(r.Status) > 0 {
		at = latest(at, r.Status[0].Ends)
	}
	return at
}

// reportedAt returns the time of a node report.
func (r *cachedRecord) reportedAt() time.Time {
	var report nodeReport
	if json.Unmarshal(r.Text, &report) != nil {
		return r.seenAt
	}
	return report.At
}
