// This file keeps delivery state in memory, so that a leader can report its own broken disk.

package notify

import (
	"encoding/json"
	"sync"

	"github.com/cluster/cluster/server/state"
)

// unsavedStates holds the delivery states that could not be committed. The zero value is empty.
type unsavedStates struct {
	mu      sync.Mutex        // guards the fields below
	encoded map[string][]byte // by channel name
	changed chan struct{}     // nil if no reader waits
}

// read returns a channel's unsaved state, or else the one in the snapshot. changed is closed when
// the unsaved states change.
func (u *unsavedStates) read(sn *state.Snapshot, name string) (d deliveryState, changed <-chan struct{}) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.changed == nil {
		u.changed = make(chan struct{})
	}
	text, unsaved := u.encoded[name]
	if !unsaved || len(text) > 0 && json.Unmarshal(text, &d) != nil {
		d = readDelivery(sn, name)
	}
	return d, u.changed
}

func (u *unsavedStates) keep(name string, encoded []byte) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if u.encoded == nil {
		u.encoded = map[string][]byte{}
	}
	u.encoded[name] = encoded
	u.notifyLocked()
}

func (u *unsavedStates) forget(name string) {
	u.mu.Lock()
	defer u.mu.Unlock()
	if _, unsaved := u.encoded[name]; unsaved {
		delete(u.encoded, name)
		u.notifyLocked()
	}
}

func (u *unsavedStates) notifyLocked() {
	if u.changed != nil {
		close(u.changed)
		u.changed = nil
	}
}
