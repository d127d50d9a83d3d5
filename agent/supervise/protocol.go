// This file defines the protocol between the agent and the supervisor. The two may be different
// versions, so verbs and encoded field names must not change.

package supervise

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"time"
)

// maxFrame limits one message in either direction. The largest are a task's arguments and
// environment, and the list of all tasks.
const maxFrame = 8 << 20

type verb string

const (
	verbHello      verb = "hello"
	verbReady      verb = "ready"
	verbStart      verb = "start"
	verbSignal     verb = "signal"
	verbKill       verb = "kill"
	verbList       verb = "list"
	verbForget     verb = "forget"
	verbStats      verb = "stats"
	verbFence      verb = "guard"
	verbWatchdog   verb = "watchdog"
	verbExec       verb = "run"
	verbCancelExec verb = "dismiss"
	verbFreeze     verb = "freeze"
	verbHold       verb = "hold"
	verbStopPolicy verb = "stop-policy"

	// See heldInput, whose ID is ExecID.
	verbHoldInput    verb = "hold-input"
	verbEndInput     verb = "end-input"
	verbReleaseInput verb = "release-input"
)

// request is a message from the agent. A re-exec replays requests that had no reply yet, so all
// must be idempotent. The exceptions are verbSignal, and verbExec, whose replay fails.
type request struct {
	ID       uint64
	Verb     verb
	Task     string       `json:",omitempty"`
	Signal   int          `json:",omitempty"`
	Spec     *Spec        `json:",omitempty"`
	Guard    *fenceUpdate `json:",omitempty"`
	ExecID   uint64       `json:"Errand,omitempty"` // the agent's ID for an exec command
	Files    [3]string    `json:",omitzero"`        // paths of its stdin, stdout and stderr
	Terminal bool         `json:",omitempty"`       // all three are one terminal
	Frozen   bool         `json:",omitempty"`       // freeze or thaw
	Held     *holdRequest `json:",omitempty"`
	Stop     StopPolicy   `json:",omitzero"`

	Watchdog *WatchdogUpdate `json:",omitempty"`

	KeepBackground bool `json:",omitempty"` // see Exec
}

// reply is a message from the supervisor: the response to the request with its ID or, with ID 0,
// the exit of a task or an exec command.
type reply struct {
	ID      uint64     `json:",omitempty"`
	Error   *wireError `json:",omitempty"`
	Status  *Status    `json:",omitempty"`
	List    []Status   `json:",omitempty"`
	Stats   *Stats     `json:",omitempty"`
	Hello   *hello     `json:",omitempty"`
	Expired []string   `json:"Fallen,omitempty"` // allocations that the fence has killed
	ExecID  uint64     `json:"Errand,omitempty"` // an exec command that has exited; see Exit
	Exit    *Exit      `json:",omitempty"`

	ResetAfter time.Duration `json:",omitempty"` // see Client.Watchdog
}

// hello is the handshake reply, with the supervisor's capabilities.
type hello struct {
	Dir      string
	PID      int
	Mode     Mode
	Mounts   bool // supports Spec.Mounts
	Networks bool // supports Spec.Network
	Boxes    bool // supports Spec.Box
	Guards   bool // supports container terminals and device permissions
	Streams  bool // supports Files with verbStart, and verbHoldInput
	Holds    bool // holds sockets for the next agent

	MountFlags   bool // supports the NoExec, NoSuid and NoDev of a Mount
	AppArmor     bool // supports the AppArmor profile of a container
	StopPolicies bool // uses stop policies, which only a standalone supervisor does
}

// wireError carries an error over the connection; errors.Is works on the other side for the errors
// of this package.
type wireError struct {
	Code string `json:",omitempty"`
	Text string
	Of   *taskErrorParts `json:",omitempty"` // for a TaskError; older supervisors omit it
}

type taskErrorParts struct{ Verb, ID, Cause string }

func (e *wireError) Error() string { return e.Text }

func (e *wireError) Is(target error) bool {
	return e.Code != "" && e.Code == codeOf(target)
}

// errStopping refuses a start during a shutdown.
var errStopping = errors.New("the supervisor is shutting down")

func codeOf(err error) string {
	switch {
	case errors.Is(err, ErrUnknownTask):
		return "unknown"
	case errors.Is(err, ErrExited):
		return "ended"
	case errors.Is(err, ErrFenced):
		return "fenced"
	case errors.Is(err, ErrUnrunnable):
		return "unrunnable"
	case errors.Is(err, errStopping):
		return "stopping"
	}
	return ""
}

func toWireError(err error) *wireError {
	if err == nil {
		return nil
	}
	w := &wireError{Code: codeOf(err), Text: err.Error()}
	if taskErr, ok := err.(*TaskError); ok {
		w.Of = &taskErrorParts{taskErr.Verb, taskErr.ID, taskErr.Err.Error()}
	}
	return w
}

// toError reconstructs the sender's error.
func (e *wireError) toError() error {
	if e.Of == nil {
		return e
	}
	return &TaskError{e.Of.Verb, e.Of.ID, &wireError{Code: e.Code, Text: e.Of.Cause}}
}

// encodeFrame encodes v as one message: a four-byte big-endian length, then JSON.
func encodeFrame(v any) ([]byte, error) {
	body, err := json.Marshal(v)
	if err != nil {
		return nil, fmt.Errorf("encode message: %w", err)
	}
	if len(body) > maxFrame {
		return nil, fmt.Errorf("encode message: %d bytes exceed the limit of %d", len(body), maxFrame)
	}
	frame := make([]byte, 4, 4+len(body))
	binary.BigEndian.PutUint32(frame, uint32(len(body)))
	return append(frame, body...), nil
}

// frameReader splits a byte stream into messages. A partial message stays in rest, so that reading
// can continue after a temporary error, or in another process.
type frameReader struct {
	from io.Reader
	rest []byte
}

// next returns the next message's body, which the caller owns.
func (f *frameReader) next() ([]byte, error) {
	for {
		want := 4
		if len(f.rest) >= 4 {
			n := binary.BigEndian.Uint32(f.rest)
			if n > maxFrame {
				return nil, fmt.Errorf("read message: its length of %d bytes exceeds the limit of %d", n, maxFrame)
			}
			want = 4 + int(n)
			if len(f.rest) >= want {
				return f.take(want), nil
			}
		}
		// Grow the buffer as data arrives, not by the claimed length.
		size := min(max(want-len(f.rest), 512), 64<<10)
		old := len(f.rest)
		f.rest = append(f.rest, make([]byte, size)...)
		n, err := f.from.Read(f.rest[old:])
		f.rest = f.rest[:old+n]
		if err != nil && n == 0 {
			return nil, err
		}
	}
}

func (f *frameReader) take(n int) []byte {
	body := f.rest[4:n:n]
	rest := f.rest[n:]
	f.rest = nil
	if len(rest) > 0 {
		f.rest = append([]byte(nil), rest...)
	}
	return body
}
