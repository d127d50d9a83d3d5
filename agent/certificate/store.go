package certificate

import (
	"context"
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
)

// storeWarnDelay is how long servers may say nothing without a word in the log.
const storeWarnDelay = 10 * time.Second

// watchStore learns what the ingresses share, and each change of it, until ctx ends.
func (m *Keeper) watchStore(ctx context.Context) {
	const minBackoff, maxBackoff = 200 * time.Millisecond, 2 * time.Second
	var index uint64
	var since time.Time // since when they say nothing
	wait, warned := minBackoff, false
	for ctx.Err() == nil {
		records, now, err := m.Store.Read(ctx, index)
		if ctx.Err() != nil {
			return
		}
		if err == nil {
			m.updateCache(records, now)
			index, wait, since, warned = now, minBackoff, time.Time{}, false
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
			notify(m.wake)
		}
		if !warned && time.Since(since) > storeWarnDelay { // while a node starts they may not know it yet
			warned = true
			m.Logger.Warn("cannot fetch certificates from the servers; serving the cached ones", "err", err)
		}
		select {
		case <-time.After(wait + rand.N(wait/4)):
		case <-ctx.Done():
		}
		wait = min(2*wait, maxBackoff)
	}
}

// updateCache takes in all records, as they were at the index.
func (m *Keeper) updateCache(records []cluster.CertificateRecord, index uint64) {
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
	for key, before := range m.records { // what this node has just written may be newer than the answer
		if before.Index > index && now.Sub(before.seenAt) < 10*time.Second {
			next[key] = before
		}
	}
	m.storeErr, m.storeQueried = nil, true
	m.replaceLocked(next)
}

func (m *Keeper) replaceLocked(records map[string]*cachedRecord) {
	m.records = records
	close(m.recordsChanged)
	m.recordsChanged = make(chan struct{})
	notify(m.wake)
}

// write stores a record for all, and knows it from then on itself.
func (m *Keeper) write(ctx context.Context, record cluster.CertificateRecord) (*cachedRecord, error) {
	index, err := m.Store.Write(ctx, record)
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
	next := maps.Clone(m.records)
	next[record.Key] = written
	m.replaceLocked(next)
	return written, nil
}

// lookupRecord is what is shared under the key, nil if there is nothing.
func (m *Keeper) lookupRecord(key string) *cachedRecord {
	m.mu.Lock()
	defer m.mu.Unlock()
	return m.records[key]
}

// waitForChange waits until the record is another one than that with the index, or ctx ends.
func (m *Keeper) waitForChange(ctx context.Context, key string, index uint64) (*cachedRecord, error) {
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

// recordWriter is a fact that this node has taken upon itself. Its methods may be called concurrently.
type recordWriter struct {
	manager *Keeper
	key     string

	mu     sync.Mutex // guards what follows, and is held while it is written
	index  uint64
	state  certState
	secret []byte
}

// newRecordWriter begins with what was known of the name. If that is not the newest any more, the first change is refused.
func (m *Keeper) newRecordWriter(name string, seen *cachedRecord) *recordWriter {
	c := &recordWriter{manager: m, key: namePrefix + name}
	if seen != nil {
		c.index, c.state, c.secret = seen.Index, seen.certState, seen.Secret
	}
	return c
}

// update writes the fact as edit leaves it, with another secret if that is not nil.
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

// renewLease says again and again that this node lives, until ctx ends. Once another one has taken over, cancel is called.
func (w *recordWriter) renewLease(ctx context.Context, cancel context.CancelFunc) {
	for {
		select {
		case <-time.After(leaseTimeout / 3):
		case <-ctx.Done():
			return
		}
		if err := w.update(ctx, nil, func(*certState) {}); cluster.CodeOf(err) == cluster.CodeConflict {
			cancel()
			return
		}
	}
}

// report is what this node alone knows, for people who ask any other.
type nodeReport struct {
	cluster.CertificateFact
	At time.Time
}

const (
	// reportRefreshInterval is how old a report may become, and reportTTL how old one of a node that is gone.
	reportRefreshInterval, reportTTL = 24 * time.Hour, 3 * 24 * time.Hour
)

// newReport is what to tell the others of the operator's files here, and of names that nobody signs; nil if they know it.
func (m *Keeper) newReport(files *fileCerts, now time.Time) *nodeReport {
	if m.Store == nil {
		return nil
	}
	r := &nodeReport{At: now.UTC().Truncate(time.Second)}
	r.Status = files.status(m.Node, now)
	m.mu.Lock()
	defer m.mu.Unlock()
	v := m.planInputLocked(now)
	for _, w := range v.requests {
		if w.reason != "" && !now.Before(v.expiry(w)) { // else it stands with the certificate that is there
			r.Status = append(r.Status, m.placeholderStatusLocked(w))
		}
	}
	r.Status = truncateStatus(r.Status)
	before := m.records[nodePrefix+m.Node]
	switch {
	case !m.storeQueried || m.wanted == nil, // nobody knows yet what there is to say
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

// maxReportBytes is how many bytes a report may have: servers take a little more.
const maxReportBytes = 60 << 10

// truncateStatus are as many as there is room for in a report, and a line for the others.
func truncateStatus(all []cluster.CertificateStatus) []cluster.CertificateStatus {
	size := 0
	for i := range all {
		text, _ := json.Marshal(&all[i]) // it is texts and times
		if size += len(text) + 1; size > maxReportBytes {
			return append(all[:i:i], cluster.CertificateStatus{Names: []string{fmt.Sprintf("… and %d more", len(all)-i)}, Source: all[i].Source,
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

// writeReport tells the others.
func (m *Keeper) writeReport(ctx context.Context, r *nodeReport) {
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

// collectGarbage drops records that are of no use to anybody any more.
func (m *Keeper) collectGarbage(ctx context.Context, now time.Time) {
	var old []cluster.CertificateRecord
	m.mu.Lock()
	for key, cached := range m.records {
		name, isName := strings.CutPrefix(key, namePrefix)
		if isName && !slices.Contains(m.wanted, name) && cached.lastUsed().Add(week).Before(now) || strings.HasPrefix(key, nodePrefix) && cached.reportedAt().Add(reportTTL).Before(now) {
			old = append(old, cluster.CertificateRecord{Key: key, Index: cached.Index})
		}
	}
	m.mu.Unlock()
	for _, record := range old {
		if _, err := m.Store.Write(ctx, record); err != nil && cluster.CodeOf(err) != cluster.CodeConflict {
			return // in an hour again
		}
	}
}

// lastUsed is when something was last of use about a name: its certificate, or that an order was tried.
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

// reportedAt is when a node has last told of itself.
func (r *cachedRecord) reportedAt() time.Time {
	var report nodeReport
	if json.Unmarshal(r.Text, &report) != nil {
		return r.seenAt
	}
	return report.At
}
