// Package logstore keeps the logs of garbage-collected allocations in an [Archive], and searches them
// together with the logs that are still in allocation directories.
//
// Both kinds are read as a [Log]: a sequence of blocks of whole lines, each with the span of its times.
// A search skips the blocks outside its range, and can read backwards for the last lines.
//
// The archive has a directory for each service, which is a job with its launches. An allocation's
// logs are one or more immutable files there. A file's name has all that expiry needs, and its end
// says what it contains. So there is no index to lose or to keep in memory, and a damaged file affects
// no other. The files are valid zstd, which zstdcat prints. All times are Unix nanoseconds.
package logstore

import (
	"math"
	"slices"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/driver/logindex"
	"github.com/cluster/cluster/internal/text/logsearch"
)

const (
	// BlockBytes is the usual size of a block. A search holds one of each log that it is merging.
	BlockBytes = 256 << 10
	// MaxLineBytes is how far a block is extended to the end of a line. Longer lines may be split.
	MaxLineBytes = 64 << 10
)

// Log is the output of one stream of a task, in blocks. It is not safe for concurrent use.
type Log interface {
	// Blocks returns the number of blocks.
	Blocks() int
	// Span returns the times of a block.
	Span(block int) Span
	// Text returns a block's bytes, in the buffer if they fit.
	Text(block int, buffer []byte) ([]byte, error)
	// Times returns the times of a block's bytes. The offsets are in the block, and the first is 0.
	Times(block int) ([]logindex.Record, error)
}

// Span is the earliest and the latest time of some lines.
type Span struct{ First, Last int64 }

var emptySpan = Span{First: math.MaxInt64}

func (s Span) union(other Span) Span { return Span{min(s.First, other.First), max(s.Last, other.Last)} }

// SpanOf returns the span of the times. An unknown time can be any of the allocation's lifetime.
func SpanOf(times []logindex.Record, lifetime Span) Span {
	span := emptySpan
	for _, record := range times {
		if record.Time == 0 {
			span = span.union(lifetime)
		} else {
			span = span.union(Span{record.Time, record.Time})
		}
	}
	return span
}

// Alloc describes an allocation and its logs.
type Alloc struct {
	Namespace   string
	CreateIndex uint64
	Started     int64
	Source      logsearch.Source // without Task and Stream
	Tasks       []string
	Containers  map[string]string `json:",omitempty"` // Source.Container, by task
	Logs        []TaskLog         `json:"-"`
}

// TaskLog is a log of an Alloc.
type TaskLog struct {
	Task, Stream string
	Rotated      bool // log rotation has deleted its beginning
	Log          `json:"-"`
}

// ID returns the allocation's ID.
func (a *Alloc) ID() cluster.ID { return a.Source.AllocID }

func (a *Alloc) serviceKey() serviceKey {
	return serviceKey{Namespace: a.Namespace, Project: a.Source.Project, Job: a.Source.Service()}
}

// SourceOf returns the description of one of the allocation's logs.
func (a *Alloc) SourceOf(task, stream string) *logsearch.Source {
	source := a.Source
	source.Task, source.Stream, source.TaskIndex, source.TaskCount = task, stream, slices.Index(a.Tasks, task), len(a.Tasks)
	source.Container = a.Containers[task]
	return &source
}
