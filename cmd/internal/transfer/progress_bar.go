package transfer

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cluster/cluster/cmd/internal/cli"
	"github.com/cluster/cluster/cmd/internal/output/termfmt"
)

// ProgressBar counts transferred bytes, and displays them on a terminal.
type ProgressBar struct {
	out     io.Writer // nil disables the display
	label   string
	start   time.Time
	last    time.Time
	Total   int64
	ReadErr error // the error of the wrapped reader, other than EOF
	shown   bool
}

// NewProgressBar returns a bar that is only drawn on a terminal, and not beside JSON or data on
// standard output.
func NewProgressBar(c *cli.Context, what string) *ProgressBar {
	g := &ProgressBar{label: what, start: time.Now()}
	if _, terminal := c.App.Terminal(); terminal && !c.WantsStructured() && c.Args().Get(1) != "-" {
		g.out = c.App.Stderr
	}
	return g
}

// Reader returns a reader that counts the bytes read.
func (b *ProgressBar) Reader(from io.Reader) io.Reader { return &progressReader{from, b} }

type progressReader struct {
	io.Reader
	bar *ProgressBar
}

func (r *progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.bar.Update(r.bar.Total+int64(n), "")
	if err != nil && !errors.Is(err, io.EOF) {
		r.bar.ReadErr = err
	}
	return n, err
}

// Update sets the total and redraws the line at most five times per second.
func (b *ProgressBar) Update(sum int64, doing string) {
	b.Total = sum
	now := time.Now()
	if b.out == nil || now.Sub(b.last) < 200*time.Millisecond {
		return
	}
	b.last, b.shown = now, true
	line := fmt.Sprintf("%s %s", termfmt.Bytes(sum), b.label)
	if taken := now.Sub(b.start).Seconds(); taken > 0.5 {
		line += fmt.Sprintf(", %s/s", termfmt.Bytes(int64(float64(sum)/taken)))
	}
	if doing != "" {
		line += ": " + termfmt.Printable(doing)
	}
	fmt.Fprintf(b.out, "\r\x1b[K%.150s", line)
}

// Clear erases the line.
func (b *ProgressBar) Clear() {
	if b.shown {
		fmt.Fprint(b.out, "\r\x1b[K")
		b.shown = false
	}
}
