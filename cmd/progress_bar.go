package cmd

import (
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/cluster/cluster/cmd/internal/termfmt"
)

// progressBar counts transferred bytes, and displays them on a terminal.
type progressBar struct {
	out     io.Writer // nil disables the display
	label   string
	start   time.Time
	last    time.Time
	total   int64
	readErr error // the error of the wrapped reader, other than EOF
	shown   bool
}

func (c *cmdContext) newProgressBar(what string) *progressBar {
	g := &progressBar{label: what, start: time.Now()}
	if _, terminal := c.app.terminal(); terminal && !c.wantsStructured() && c.Args().Get(1) != "-" {
		g.out = c.app.stderr
	}
	return g
}

// reader returns a reader that counts the bytes read.
func (b *progressBar) reader(from io.Reader) io.Reader { return &progressReader{from, b} }

type progressReader struct {
	io.Reader
	bar *progressBar
}

func (r *progressReader) Read(p []byte) (int, error) {
	n, err := r.Reader.Read(p)
	r.bar.update(r.bar.total+int64(n), "")
	if err != nil && !errors.Is(err, io.EOF) {
		r.bar.readErr = err
	}
	return n, err
}

// update sets the total and redraws the line at most five times per second.
func (b *progressBar) update(sum int64, doing string) {
	b.total = sum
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

// clear erases the line.
func (b *progressBar) clear() {
	if b.shown {
		fmt.Fprint(b.out, "\r\x1b[K")
		b.shown = false
	}
}
