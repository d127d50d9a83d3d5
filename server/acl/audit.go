package acl

import (
	"context"
	"encoding/json"
	"fmt"
	"iter"
	"slices"
	"sync"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

// The newest changes are in the state with who made them. A note goes into the log in one entry with its change, so that neither is there
// without the other and the change takes no longer. What came of it is known only afterwards: the note of a change that the state refused is
// written once more.

// MaxNotes is how many changes are remembered. Each takes the place of the one so many before it.
const MaxNotes = 4096

const auditKeyPrefix = "access/log/" // and its place among MaxNotes

type auditEntryKey struct{}

// WithNote has the first command that is applied with this context stand in the log beside the note.
func WithNote(ctx context.Context, entry *cluster.AccessNote) context.Context {
	return context.WithValue(ctx, auditEntryKey{}, entry)
}

// Notes numbers notes. Its zero value is ready; only a leader may use it.
type Notes struct {
	mu   sync.Mutex // guards next
	next uint64     // 0: not known
}

// Forget has the next number read from the state: another server may have led meanwhile.
func (n *Notes) Forget() {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.next = 0
}

// Beside are the commands that stand in the log for the one: itself, and the note that its context has.
func (n *Notes) Beside(ctx context.Context, sn *state.Snapshot, command state.Command, now int64) ([]state.Command, error) {
	entry, _ := ctx.Value(auditEntryKey{}).(*cluster.AccessNote)
	if entry == nil || entry.Number > 0 {
		return []state.Command{command}, nil
	}
	entry.Number, entry.Time = n.nextNumber(sn), now
	written, err := Amend(*entry)
	return []state.Command{command, written}, err
}

func (n *Notes) nextNumber(sn *state.Snapshot) uint64 {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.next == 0 {
		n.next = 1
		for entry := range List(sn) {
			n.next = max(n.next, entry.Number+1)
		}
	}
	n.next++
	return n.next - 1
}

// Amend is the command that writes a note which has its number.
func Amend(entry cluster.AccessNote) (*state.SetMeta, error) {
	text, err := json.Marshal(entry)
	return &state.SetMeta{At: entry.Time, Key: fmt.Sprintf("%s%03x", auditKeyPrefix, entry.Number%MaxNotes), Value: text}, err
}

// List goes through the notes, the oldest first. Their indexes are those of their changes.
func List(sn *state.Snapshot) iter.Seq[*cluster.AccessNote] {
	var all []*cluster.AccessNote
	for key, text := range sn.Metas(auditKeyPrefix) {
		entry := new(cluster.AccessNote)
		if json.Unmarshal(text, entry) == nil { // else a newer server's
			entry.Index = sn.KeyIndex(state.MetaKey(key))
			all = append(all, entry)
		}
	}
	slices.SortFunc(all, func(a, b *cluster.AccessNote) int { return int(int64(a.Number) - int64(b.Number)) })
	return slices.Values(all)
}
