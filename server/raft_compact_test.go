package server

import (
	"bytes"
	"os"
	"path/filepath"
	"testing"

	"github.com/cluster/cluster/internal/testhost"
	"github.com/cluster/cluster/server/internal/raftstore"
	"github.com/cluster/cluster/server/state"
)

// The log is trimmed long before Raft's entry limit, and the whole state survives a restart.
func TestLogIsTrimmedBySize(t *testing.T) {
	testhost.Slow(t)
	t.Parallel()
	r := newTestCluster(t)
	a := r.start(1)
	r.eventually("a leader", func() bool { return a.Leadership().Self })
	const size, writes = 1 << 19, 100
	var value []byte
	for i := range writes {
		value = bytes.Repeat([]byte{byte(i)}, size)
		_, err := a.Apply(t.Context(), &state.SetMeta{At: 1, Key: "large", Value: value})
		r.must(err)
		r.eventually("a log within its limit", func() bool { return a.raftNode.logs.Size() <= raftstore.MinLogLimit })
	}
	if _, _, all, err := a.raftNode.logs.MeasureTail(raftstore.MinLogLimit); !all || err != nil {
		t.Errorf("the log has more than %d bytes: %v", raftstore.MinLogLimit, err)
	}
	a.stop()
	info, err := os.Stat(filepath.Join(r.serverDir(1), logFileName))
	r.must(err)
	if info.Size() >= size*writes {
		t.Errorf("the file has %d bytes, want less than the total written", info.Size())
	}
	a = r.start(1)
	r.eventually("the last value", func() bool { return bytes.Equal(a.Snapshot().Meta("large"), value) })
}

func TestLogLimitsGrowWithState(t *testing.T) {
	for _, snapshot := range []int64{0, 1 << 20, 100 << 20} {
		if limit, keep := logLimits(snapshot); keep <= 0 || limit-keep < snapshot || limit < raftstore.MinLogLimit {
			t.Errorf("snapshot of %d bytes: limit %d, keep %d; want keep > 0, limit-keep >= snapshot and limit >= MinLogLimit", snapshot, limit, keep)
		}
	}
}
