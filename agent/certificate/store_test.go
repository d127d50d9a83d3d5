package certificate

import (
	"context"
	"log/slog"
	"testing"

	"github.com/cluster/cluster/cluster"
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
