package certificate

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/timeutil"
)

// slowStore calls beforeResponse between a write and its response.
type slowStore struct {
	*memStore
	beforeResponse func(written cluster.CertificateRecord)
}

func (s slowStore) Write(ctx context.Context, record cluster.CertificateRecord) (index uint64, err error) {
	if record.Index, err = s.memStore.Write(ctx, record); err == nil {
		s.beforeResponse(record)
	}
	return record.Index, err
}

// A stale cache would make every later write of this node conflict.
func TestLateWriteResponseKeepsNewerRecord(t *testing.T) {
	store := newMemStore()
	m := New(Config{Logger: slog.New(slog.DiscardHandler)})
	m.Store = slowStore{store, func(written cluster.CertificateRecord) {
		if _, err := store.Write(t.Context(), written); err != nil { // another node
			t.Fatal(err)
		}
		records, index, _ := store.Read(t.Context(), 0)
		m.updateCache(records, index)
	}}
	const key = namePrefix + "shop.example.org"
	if _, err := m.write(t.Context(), cluster.CertificateRecord{Key: key, Text: []byte("{}")}); err != nil {
		t.Fatal(err)
	}
	if got := m.lookupRecord(key).Index; got != store.index {
		t.Errorf("the cache has index %d, want %d", got, store.index)
	}
}

// laggingStore delays the responses to reads.
type laggingStore struct {
	*memStore
	lag time.Duration
}

func (s laggingStore) Read(ctx context.Context, index uint64) ([]cluster.CertificateRecord, uint64, error) {
	records, index, err := s.memStore.Read(ctx, index)
	timeutil.Sleep(ctx, s.lag)
	return records, index, err
}

// The ingress fails the TLS handshakes for a name that is neither served nor pending.
func TestNameStaysPendingAfterAnotherNodeWroteFirst(t *testing.T) {
	for _, test := range []struct{ record, winner, loser string }{
		{"order", "shop.example.org", "shop.example.org"},
		{"internal CA", "shop.cluster.internal", "wiki.cluster.internal"},
	} {
		t.Run(test.record, func(t *testing.T) {
			withCluster(t, func(tc *testCluster) {
				const step = 50 * time.Millisecond
				m := tc.startWithStore(laggingStore{tc.store, 4 * step})
				tc.advance(time.Second)
				tc.start(test.winner)
				tc.advance(step)
				m.SetNames([]string{test.loser})
				for i := range 100 {
					tc.advance(step)
					if isCovered(test.loser, m.Certificates()) {
						return
					}
					if !slices.Contains(m.Ordering(), test.loser) {
						tc.Errorf("%s is neither served nor pending at step %d", test.loser, i)
					}
				}
				tc.Errorf("%s has no certificate: %+v", test.loser, m.State())
			})
		})
	}
}
