package supervise

import (
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
)

// maxFrame bounds one message in either direction: a task's arguments and environment, or the list
// of all tasks.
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
	verbExec       verb = "run"
	verbCancelExec verb = "dismiss"
	verbFreeze     verb = "freeze"
	verbHold       verb = "hold"
)

// request is what the agent sends. Every request may be carried out twice without harm, except
// signal and run: an exec in place carries out again what had no reply yet, and refuses a run.
type request struct {
	ID       uint64
	Verb     verb
	Task     string       `json:",omitempty"`
	Signal   int          `json:",omitempty"`
	Spec     *Spec        `json:",omitempty"`
	Guard    *fenceUpdate `json:",omitempty"`
	ExecID   uint64       `json:"Errand,omitempty"` // the agent's number for a command in a task
	Files    [3]string    `json:",omitzero"`        // where that finds its streams
	Terminal bool         `json:",omitempty"`       // … which are one terminal
	Frozen   bool         `json:",omitempty"`       // freeze the task, or let it go on
	Held     *holdRequest `json:",omitempty"`
}

// reply is what the supervisor sends: the answer to the request with its ID or, with ID 0, an exit
// nobody asked for, of a task or an errand.
type reply struct {
	ID      uint64     `json:",omitempty"`
	Error   *wireError `json:",omitempty"`
	Status  *Status    `json:",omitempty"`
	List    []Status   `json:",omitempty"`
	Stats   *Stats     `json:",omitempty"`
	Hello   *hello     `json:",omitempty"`
	Expired []string   `json:"Fallen,omitempty"` // allocations that the fence has killed
	ExecID  uint64     `json:"Errand,omitempty"` // a command in a task that has ended, with its Exit
	Exit    *Exit      `json:",omitempty"`
}

// hello is what an agent needs to know of its supervisor.
type hello struct {
	Dir      string
	PID      int
	Mode     Mode
	Mounts   bool // it knows Spec.Mounts
	Networks bool // … Spec.Network
	Boxes    bool // … Spec.Box
	Guards   bool // … with a terminal, and with devices that have an Access
	Holds    bool // it holds sockets for the next agent
}

// wireError carries an error over the connection; errors.Is works on the other side for the errors
// of this package.
type wireError struct {
	Code string `json:",omitempty"`
	Text string
	Of   *taskErrorParts `json:",omitempty"` // of a TaskError; older supervisors do not say them
}

type taskErrorParts struct{ Verb, ID, Cause string }

func (e *wireError) Error() string { return e.Text }

func (e *wireError) Is(target error) bool {
	return e.Code != "" && e.Code == codeOf(target)
}

func codeOf(err error) string {
	switch {
	case errors.Is(err, ErrUnknownTask):
		return "unknown"
	case errors.Is(err, ErrEnded):
		return "ended"
	case errors.Is(err, ErrFenced):
		return "fenced"
	case errors.Is(err, ErrUnrunnable):
		return "unrunnable"
	}
	return ""
}

func toWireError(err error) *wireError {
	if err == nil {
		return nil
	}
	w := &wireError{Code: codeOf(err), Text: err.Error()}
	if of, ok := err.(*TaskError); ok {
		w.Of = &taskErrorParts{of.Verb, of.ID, of.Err.Error()}
	}
	return w
}

// toError is the error as it was on the other side.
func (e *wireError) toError() error {
	if e.Of == nil {
		return e
	}
	return &TaskError{e.Of.Verb, e.Of.ID, &wireError{Code: e.Code, Text: e.Of.Cause}}
}

// encodeFrame returns v as one message: four bytes of length, big-endian, then JSON.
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

// frameReader cuts a stream of bytes into messages. What was read and is not yet a whole message stays
// in rest, so that reading can go on after an error of the reader that passes, or elsewhere.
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
		// Memory follows what arrives, not what a length claims.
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
