// This file prints the progress of a build, and the details of its failure.

package imagebuild

import (
	"bytes"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/cluster/cluster/cmd/internal/output/termfmt"
	"github.com/cluster/cluster/internal/build/buildsession"
	"github.com/cluster/cluster/internal/build/dockerfile"
	"github.com/cluster/cluster/server/api"
)

// Progress prints one build in the format of `docker build --progress plain`. It removes control
// characters from all that the node sends. It is not safe for concurrent use.
type Progress struct {
	Out      io.Writer
	Now      func() time.Time
	Quiet    bool // print only warnings and failures
	Terminal bool // the status of a step overwrites the previous one

	step        int
	partial     []byte // output that does not end in a newline yet
	files       int    // sent for the step
	sent        int64  // for the step
	totalSent   int64
	statusAt    time.Time
	statusShown bool // the cursor is behind a status
}

// maxLine is the length in bytes at which output without a newline is printed.
const maxLine = 16 << 10

func (p *Progress) print(format string, args ...any) {
	if p.statusShown {
		fmt.Fprint(p.Out, "\r\x1b[K")
		p.statusShown = false
	}
	fmt.Fprintln(p.Out, termfmt.Printable(fmt.Sprintf(format, args...)))
}

// line prints a line of the current step.
func (p *Progress) line(text string) {
	if !p.Quiet {
		p.print("#%d %s", p.step, text)
	}
}

func (p *Progress) warn(text string) { p.print("Warning: %s", termfmt.OneLine(text)) }

func (p *Progress) begin(job *api.ImageBuild) {
	if !p.Quiet {
		p.print("Building for linux/%s on node %s", job.Architecture, termfmt.OneLine(job.NodeName))
	}
}

func (p *Progress) event(e buildsession.Event) {
	switch e.Type {
	case buildsession.EventStart:
		p.step, p.statusAt = e.Step, p.Now()
		p.line(termfmt.OneLine(e.Text))
	case buildsession.EventOutput:
		p.output(e.Output)
	case buildsession.EventStatus:
		p.status(e.Text)
	case buildsession.EventDone:
		p.finish()
		p.line(fmt.Sprintf("DONE %.1fs", e.Duration.Seconds()))
	case buildsession.EventCached:
		p.finish()
		p.line("CACHED")
	case buildsession.EventWarning:
		p.warn(e.Text)
	}
}

func (p *Progress) output(data []byte) {
	for len(data) > 0 {
		line, rest, complete := bytes.Cut(data, []byte("\n"))
		if p.partial, data = append(p.partial, line...), rest; complete || len(p.partial) >= maxLine {
			p.line(visible(string(p.partial)))
			p.partial = p.partial[:0]
		}
	}
}

// visible returns what a terminal would show of a line that a progress meter has overwritten, without
// its colors.
func visible(line string) string {
	line = strings.TrimRight(line, "\r")
	parts := strings.Split(line[strings.LastIndexByte(line, '\r')+1:], "\x1b[")
	for i, part := range parts[1:] {
		parts[i+1] = part[strings.IndexFunc(part, func(r rune) bool { return r >= '@' && r <= '~' })+1:]
	}
	return strings.Join(parts, "")
}

// status prints a transient status, at a limited rate.
func (p *Progress) status(text string) {
	interval := 5 * time.Second
	if p.Terminal {
		interval = 200 * time.Millisecond
	}
	if p.Quiet || p.Now().Sub(p.statusAt) < interval {
		return
	}
	if p.statusAt, text = p.Now(), termfmt.OneLine(text); !p.Terminal {
		p.line(text)
		return
	}
	fmt.Fprintf(p.Out, "\r\x1b[K#%d %.72s", p.step, text)
	p.statusShown = true
}

func (p *Progress) upload(n int, endOfFile bool) {
	p.sent, p.totalSent = p.sent+int64(n), p.totalSent+int64(n)
	if endOfFile {
		p.files++
	}
	p.status("sending the context: " + termfmt.Bytes(p.sent))
}

// finish prints what remains of the current step.
func (p *Progress) finish() {
	if len(p.partial) > 0 {
		p.output([]byte("\n"))
	}
	if p.files > 0 {
		p.line(fmt.Sprintf("sent %s (%s)", termfmt.Plural(p.files, "file"), termfmt.Bytes(p.sent)))
	}
	if p.statusShown {
		fmt.Fprint(p.Out, "\r\x1b[K")
	}
	p.files, p.sent, p.statusShown = 0, 0, false
}

// explain prints the failed step's last output and its instruction. It returns err with its location.
func (p *Progress) explain(s *Spec, err error) error {
	p.finish()
	if failure, ok := errors.AsType[*buildsession.Failure](err); ok {
		if len(failure.Output) > 0 {
			p.print("\nLast output of %s:", termfmt.OneLine(failure.Step))
			for line := range strings.SplitSeq(strings.TrimRight(string(failure.Output), "\n"), "\n") {
				p.print("  %s", visible(line))
			}
		}
		if failure.Line > 0 {
			err = &dockerfile.Error{File: s.Name, Line: failure.Line, Err: failure}
		}
	}
	if located, ok := errors.AsType[*dockerfile.Error](err); ok && located.Line > 0 {
		p.print("\n%s", excerpt(s.Dockerfile, located.Line))
	}
	return err
}

// excerpt returns the first numbered lines of the instruction that starts at a line.
func excerpt(text []byte, first int) string {
	const maxLines = 10
	lines := strings.Split(strings.TrimPrefix(string(text), "\ufeff"), "\n")
	var out strings.Builder
	for number := first; number <= min(dockerfile.LastLine(text, first), first+maxLines-1, len(lines)); number++ {
		fmt.Fprintf(&out, "%4d | %.200s\n", number, strings.TrimRight(lines[number-1], " \t\r"))
	}
	return out.String()
}
