package server

import (
	"sync/atomic"
	"syscall"
	"testing"
	"testing/synctest"
	"time"

	"github.com/hashicorp/raft"
)

// flakyLogStore is a log on a slow disk that is full at every seventh write.
type flakyLogStore struct {
	*raft.InmemStore
	writes atomic.Int64
}

func (f *flakyLogStore) StoreLogs(entries []*raft.Log) error {
	time.Sleep(3 * time.Millisecond)
	if f.writes.Add(1)%7 == 0 {
		return syscall.ENOSPC
	}
	return f.InmemStore.StoreLogs(entries)
}

// Whether Raft sends again after a rejection depends on timing, so the test causes many rejections.
func TestPipelineRecoversAfterRejectedEntries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		leader := startRaftPair(t, &flakyLogStore{InmemStore: raft.NewInmemStore()})
		for range 1000 {
			leader.Apply([]byte("entry"), 0)
			time.Sleep(time.Millisecond)
		}
		time.Sleep(time.Minute)
		if decided, all := leader.CommitIndex(), leader.LastIndex(); decided != all || all < 1000 {
			t.Errorf("%d of %d entries are committed, want all, at least 1000", decided, all)
		}
	})
}
