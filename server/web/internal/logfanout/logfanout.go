// Package logfanout sends a log search to many nodes at once, and merges their responses by time.
// It buffers only a few lines per node. A node that fails becomes a gap in the result.
package logfanout

import (
	"context"
	"errors"
	"fmt"
	"io"
	"iter"
	"math"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/text/logmerge"
	"github.com/cluster/cluster/internal/text/logsearch"
)

const (
	// SilenceTimeout is how long a node may send nothing. It sends keepalives while it searches.
	SilenceTimeout = 10 * time.Second
	// checkInterval is the time between keepalives and calls of Search.Check.
	checkInterval = 250 * time.Millisecond
)

// Search is one search. Its functions are called concurrently.
type Search struct {
	Query logsearch.Query
	Nodes []*cluster.Node // in a fixed order, which decides between lines of the same time
	// Open starts the search on a node. It returns a nil body if the node has nothing to search, and
	// the gaps that it knows already. The body must end when ctx is done.
	Open func(ctx context.Context, node *cluster.Node) (io.ReadCloser, []logsearch.Gap, error)
	// MayRead reports whether the caller may read a job's logs on a node.
	MayRead func(job string, node cluster.ID) bool
	// Check returns an error if the search must end, such as after access was revoked.
	Check func() error
}

// item is a line, a gap or a position from a node.
type item struct {
	line     logsearch.Line
	gap      *logsearch.Gap
	position *logsearch.Position
}

// merger writes the items of all nodes.
type merger struct {
	Search
	out     *logsearch.Writer
	ticks   <-chan time.Time
	cancel  context.CancelCauseFunc
	gaps    map[logsearch.Gap]bool // those that were seen
	expired []logsearch.Gap        // written last, because a tail can make them irrelevant
}

// Run writes the whole response. If it returns an error, the response is incomplete.
func (s Search) Run(ctx context.Context, out *logsearch.Writer) error {
	var readers sync.WaitGroup
	defer readers.Wait()
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	ticker := time.NewTicker(checkInterval)
	defer ticker.Stop()
	m := &merger{Search: s, out: out, ticks: ticker.C, cancel: cancel, gaps: map[logsearch.Gap]bool{}}
	var streams []iter.Seq[logsearch.Line]
	for _, node := range s.Nodes {
		items := make(chan item, 64)
		streams = append(streams, m.lines(items))
		readers.Go(func() {
			defer close(items)
			s.readNode(ctx, node, items)
		})
	}
	tail, tailStart := logsearch.NewTailCounter(s.Query), int64(math.MaxInt64)
	hasFullTail := map[string]bool{} // by Gap.Job
	for line := range logmerge.Sorted(streams, func(l logsearch.Line) int64 { return s.Query.SortKey(l.Time) }) {
		if !tail.Add(line.Source) {
			continue
		}
		if err := out.Line(line); err != nil {
			return err
		}
		if tailStart = min(tailStart, line.Time); tail.IsFull(line.Source) {
			hasFullTail[line.Job], hasFullTail[line.Service()], hasFullTail[""] = true, true, true
		}
		if tail.IsDone() || ctx.Err() != nil {
			break
		}
	}
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	for _, gap := range m.expired {
		if !tail.IsDone() && !hasFullTail[gap.Job] || gap.Until == 0 || gap.Until > tailStart {
			out.Gap(gap)
		}
	}
	return out.End()
}

// lines yields a node's lines, and handles its other items.
func (m *merger) lines(items <-chan item) iter.Seq[logsearch.Line] {
	return func(yield func(logsearch.Line) bool) {
		for {
			select {
			case <-m.ticks:
				if err := errors.Join(m.Check(), m.out.Keepalive()); err != nil {
					m.cancel(err)
				}
			case next, open := <-items:
				switch {
				case !open:
					return
				case next.gap != nil:
					m.addGap(*next.gap)
				case next.position != nil:
					m.out.Position(*next.position)
				case !yield(next.line):
					return
				}
			}
		}
	}
}

func (m *merger) addGap(gap logsearch.Gap) {
	switch {
	case m.gaps[gap]:
	case gap.Kind == logsearch.GapExpired:
		m.expired = append(m.expired, gap)
	default:
		m.out.Gap(gap)
	}
	m.gaps[gap] = true
}

// readNode sends a node's items until its response ends or ctx is done.
func (s Search) readNode(ctx context.Context, node *cluster.Node, items chan<- item) {
	send := func(next item) {
		select {
		case items <- next:
		case <-ctx.Done():
		}
	}
	if err := s.copyNode(ctx, node, send); err != nil {
		gap := NodeGap(node, err)
		gap.Message += ", so its logs are missing"
		send(item{gap: &gap})
	}
}

func (s Search) copyNode(ctx context.Context, node *cluster.Node, send func(item)) error {
	if IsDown(node) {
		return ErrDown
	}
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	silence := time.AfterFunc(SilenceTimeout, cancel)
	defer silence.Stop()
	body, known, err := s.Open(ctx, node)
	silence.Stop()
	for _, gap := range known {
		send(item{gap: &gap})
	}
	if err != nil || body == nil {
		return err
	}
	defer body.Close()
	in := logsearch.NewReader(watchedReader{body, silence})
	allowed := map[*logsearch.Source]bool{}
	for ctx.Err() == nil {
		line, err := in.Next()
		for _, gap := range in.Gaps {
			gap.NodeID, gap.NodeName = node.ID, node.Name
			if gap.Job == "" || s.MayRead(gap.Job, node.ID) {
				send(item{gap: &gap})
			}
		}
		for _, position := range in.Positions {
			send(item{position: &position})
		}
		in.Gaps, in.Positions = nil, nil
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err != nil {
			return err
		}
		may, checked := allowed[line.Source]
		if !checked { // a policy can deny single launches of a job
			line.NodeID, line.NodeName = node.ID, node.Name
			may = s.MayRead(line.Job, node.ID)
			allowed[line.Source] = may
			if !may {
				send(item{gap: new(DeniedGap(line.Job))})
			}
		}
		if may {
			send(item{line: line})
		}
	}
	return ctx.Err()
}

// watchedReader runs a timer during each read, so that only the node's delays count against it.
type watchedReader struct {
	io.Reader
	silence *time.Timer
}

func (r watchedReader) Read(p []byte) (int, error) {
	r.silence.Reset(SilenceTimeout)
	defer r.silence.Stop()
	return r.Reader.Read(p)
}

// ErrDown is the error of a node that was not asked, because it is down.
var ErrDown = errors.New("the node is down")

// IsDown reports whether the servers have lost contact with the node.
func IsDown(node *cluster.Node) bool {
	return node.Status == cluster.NodeStatusDown || node.Status == cluster.NodeStatusDisconnected
}

// NodeGap describes a failed request to a node. The caller adds the consequence to its message.
func NodeGap(node *cluster.Node, err error) logsearch.Gap {
	gap := logsearch.Gap{Kind: logsearch.GapUnreachable, NodeID: node.ID, NodeName: node.Name}
	switch {
	case errors.Is(err, ErrDown):
		gap.Message = fmt.Sprintf("node %s is down", node.Name)
	case cluster.ReasonOf(err) == cluster.ErrorUnknownRoute:
		gap.Kind, gap.Message = logsearch.GapOlderNode, fmt.Sprintf("node %s runs an older version without a log archive", node.Name)
	case cluster.CodeOf(err) == cluster.CodeUnavailable, errors.Is(err, context.Canceled):
		gap.Message = fmt.Sprintf("node %s did not respond completely", node.Name)
	default:
		gap.Message = fmt.Sprintf("node %s failed (%v)", node.Name, err)
	}
	return gap
}

// DeniedGap describes a job whose logs the caller may not read.
func DeniedGap(job string) logsearch.Gap {
	return logsearch.Gap{Kind: logsearch.GapDenied, Job: job,
		Message: fmt.Sprintf("the logs of job %q are left out, because you lack the capability read-logs for it", job)}
}
