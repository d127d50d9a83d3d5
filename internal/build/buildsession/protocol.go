// Package buildsession is the protocol between the CLI and the node that runs an image build.
//
// The CLI sends the request, and then only responds. The node reports progress, asks which files a
// step's sources select, and fetches the content that it lacks. So the parts of a context that no
// step reads are never sent. The session ends with the result.
//
// Each frame has a type byte, a length of four bytes, and a payload, which is JSON except for file
// content. Both ends ignore unknown JSON fields. A change that an older end must not ignore needs a
// new version.
package buildsession

import (
	"bufio"
	"encoding/binary"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/image"
	"github.com/cluster/cluster/internal/build/buildcontext"
	"github.com/cluster/cluster/internal/build/dockerfile"
)

// version is the protocol version.
const version = 1

// Request describes a build.
type Request struct {
	Version int // set by Run
	// Options.Platform is set by the node.
	dockerfile.Options
	NoCache       bool
	NoCacheStages []string // like NoCache, for the stages with these names
	Pull          bool     // look for newer base images
	ExtraHosts    []string // lines for /etc/hosts
	ShmSize       int64    // in bytes; 0 means the default
	Secrets       map[string][]byte
	// Credentials are the user's, by registry domain. For other registries the node uses the
	// namespace's login, or its own.
	Credentials map[string]*image.Credentials
}

// MaxSecret limits one build secret, and MaxSecrets their total, in bytes.
const MaxSecret, MaxSecrets = 500 << 10, 4 << 20

// EventType is the type of an [Event].
type EventType string

// The event types. A step that starts ends with EventDone or EventCached, unless the build fails.
// Steps do not overlap.
const (
	EventStart   EventType = "start"   // Text is the step's title, such as "[build 2/5] RUN make"
	EventOutput  EventType = "output"  // Output is part of what the step's command wrote
	EventStatus  EventType = "status"  // Text replaces the step's previous status
	EventDone    EventType = "done"    // the step has run
	EventCached  EventType = "cached"  // the step's result was in the cache
	EventWarning EventType = "warning" // Text is a warning about the build
)

// Event reports progress. Its text and output come from the Dockerfile and its commands.
type Event struct {
	Type     EventType
	Step     int           `json:",omitempty"` // numbered from 1 in the order of starting
	Text     string        `json:",omitempty"`
	Output   []byte        `json:",omitempty"`
	Duration time.Duration `json:",omitempty"` // of the step, with EventDone
}

// Failure is why a build has failed.
type Failure struct {
	Message string // without the file and line
	Line    int    `json:",omitempty"` // in the Dockerfile; 0 if no instruction is at fault
	Step    string `json:",omitempty"` // the title of the step that failed
	Output  []byte `json:",omitempty"` // the last lines that its command wrote
	// MissingImage means that a registry lacks an image that the build uses, or denies access to it. Nodes up to
	// 0.4.0 do not set it.
	MissingImage bool `json:",omitempty"`
	// LoginRejected means that the registry of such an image has rejected the namespace's login instead.
	LoginRejected bool `json:",omitempty"`
}

func (f *Failure) Error() string { return f.Message }

// result ends a session. One of its fields is set.
type result struct {
	Image   *cluster.PushedImage `json:",omitempty"`
	Failure *Failure             `json:",omitempty"`
}

// selectRequest asks for the files that a query selects in a context.
type selectRequest struct {
	Context string
	Query   buildcontext.Query
}

type frameType byte

const (
	frameRequest frameType = iota + 1 // to the node: a Request
	frameEvent                        // to the CLI: an Event
	frameResult                       // to the CLI: a result
	frameSelect                       // to the CLI: a selectRequest, answered by frameFiles and one frameEnd
	frameFetch                        // to the CLI: digests, each answered by frameData and one frameEnd
	frameFiles                        // to the node: some files of a selection
	frameData                         // to the node: part of a file
	frameEnd                          // to the node: an error message, which is empty after success
)

const (
	maxFrame  = 16 << 20  // bytes
	dataFrame = 256 << 10 // bytes of a file in one frame
	batchSize = 1000      // files or digests in one frame
)

// ErrDisconnected means that the other end is gone.
var ErrDisconnected = errors.New("the connection was lost")

type frame struct {
	kind    frameType
	payload []byte
}

// conn reads and writes frames. Writing is safe for concurrent use.
type conn struct {
	in *bufio.Reader

	mu  sync.Mutex
	out *bufio.Writer
}

func newConn(stream io.ReadWriter) *conn {
	return &conn{in: bufio.NewReaderSize(stream, 64<<10), out: bufio.NewWriterSize(stream, 64<<10)}
}

func (c *conn) read() (frame, error) {
	var header [5]byte
	if _, err := io.ReadFull(c.in, header[:]); err != nil {
		return frame{}, ErrDisconnected
	}
	size := binary.BigEndian.Uint32(header[1:])
	if size > maxFrame {
		return frame{}, fmt.Errorf("a message exceeds the limit of %d MB", maxFrame>>20)
	}
	f := frame{frameType(header[0]), make([]byte, size)}
	if _, err := io.ReadFull(c.in, f.payload); err != nil {
		return frame{}, ErrDisconnected
	}
	return f, nil
}

// write buffers a frame, and sends the buffer if flush is true.
func (c *conn) write(kind frameType, payload []byte, flush bool) error {
	if len(payload) > maxFrame {
		return fmt.Errorf("a message exceeds the limit of %d MB", maxFrame>>20)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.out.Write(binary.BigEndian.AppendUint32([]byte{byte(kind)}, uint32(len(payload)))) // an error is sticky
	_, err := c.out.Write(payload)
	if err == nil && flush {
		err = c.out.Flush()
	}
	if err != nil {
		return ErrDisconnected
	}
	return nil
}

func (c *conn) writeJSON(kind frameType, value any) error {
	payload, err := json.Marshal(value)
	if err != nil {
		return err
	}
	return c.write(kind, payload, true)
}
