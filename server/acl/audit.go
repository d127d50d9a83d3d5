package acl

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/internal/metakey"
	"github.com/cluster/cluster/server/state"
)

// This file implements the audit log, which keeps the most recent writes in the state. An audit
// entry is committed in the same Raft entry as its write, so neither exists without the other and
// there is no extra latency. The outcome is known only afterwards, so the entry of a rejected write
// is written again.

// MaxAuditEntries is the size of the audit log, a ring buffer.
const MaxAuditEntries = 4096

type auditEntryKey struct{}

// WithAuditEntry returns a context whose first applied command is committed together with the audit
// entry.
func WithAuditEntry(ctx context.Context, entry *cluster.AuditEntry) context.Context {
	return context.WithValue(ctx, auditEntryKey{}, entry)
}

// AuditLog numbers audit log entries. The zero value is ready to use. Only the leader may use it.
type AuditLog struct {
	mu   sync.Mutex // guards next
	next uint64     // 0 if unknown
}

// Forget makes l read the next number from the state, because another server may have been the
// leader.
func (l *AuditLog) Forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.next = 0
}

// WithEntry returns the commands to commit for command: itself, and the context's audit entry if it is
// not written yet.
func (l *AuditLog) WithEntry(ctx context.Context, sn *state.Snapshot, command state.Command, now int64) ([]state.Command, error) {
	entry, _ := ctx.Value(auditEntryKey{}).(*cluster.AuditEntry)
	if entry == nil || entry.Number > 0 {
		return []state.Command{command}, nil
	}
	entry.Number, entry.Time = l.nextNumber(sn), now
	written, err := AuditCommand(*entry)
	return []state.Command{command, written}, err
}

func (l *AuditLog) nextNumber(sn *state.Snapshot) uint64 {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.next == 0 {
		l.next = 1
		for entry := range AuditEntries(sn) {
			l.next = max(l.next, entry.Number+1)
		}
	}
	l.next++
	return l.next - 1
}

// AuditCommand returns the command that writes an audit entry that already has its number.
func AuditCommand(entry cluster.AuditEntry) (*state.SetMeta, error) {
	text, err := json.Marshal(entry)
	return &state.SetMeta{At: entry.Time, Key: fmt.Sprintf("%s%03x", metakey.AuditPrefix, entry.Number%MaxAuditEntries), Value: text}, err
}

// AuditEntries yields the audit log, oldest first. Each entry has the index of its write.
func AuditEntries(sn *state.Snapshot) iter.Seq[*cluster.AuditEntry] {
	var all []*cluster.AuditEntry
	for key, text := range sn.Metas(metakey.AuditPrefix) {
		entry := new(cluster.AuditEntry)
		if json.Unmarshal(text, entry) == nil { // otherwise from a newer server
			entry.Index = sn.KeyIndex(state.MetaKey(key))
			all = append(all, entry)
		}
	}
	slices.SortFunc(all, func(a, b *cluster.AuditEntry) int { return int(int64(a.Number) - int64(b.Number)) })
	return slices.Values(all)
}
