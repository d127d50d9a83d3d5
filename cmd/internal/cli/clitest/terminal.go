package clitest

import (
	"bytes"
	"fmt"
	"strings"
	"sync"
)

// OutputWatcher calls onMatch once the output contains a given text.
type OutputWatcher struct {
	Text    bytes.Buffer
	Until   string
	OnMatch func()
}

// Write implements [io.Writer].
func (w *OutputWatcher) Write(p []byte) (int, error) {
	w.Text.Write(p)
	if w.Until != "" && strings.Contains(w.Text.String(), w.Until) {
		w.Until = ""
		w.OnMatch()
	}
	return len(p), nil
}

// Tee writes to a and then to b.
type Tee struct{ A, B *OutputWatcher }

// Write implements [io.Writer].
func (t Tee) Write(p []byte) (int, error) {
	_, _ = t.A.Write(p)
	return t.B.Write(p)
}

// Terminal interprets the escape sequences of the live view.
type Terminal struct {
	mu    sync.Mutex
	lines []string
	row   int
	frame func() // called after each write, if not nil
}

// Write implements [io.Writer].
func (t *Terminal) Write(p []byte) (int, error) {
	t.mu.Lock()
	text := string(p)
	for text != "" {
		switch {
		case strings.HasPrefix(text, "\x1b["):
			end := strings.IndexFunc(text[2:], func(r rune) bool { return r >= '@' && r <= '~' }) + 2
			n := 0
			_, _ = fmt.Sscanf(text[2:end], "%d", &n)
			switch text[end] {
			case 'A':
				t.row = max(t.row-n, 0)
			case 'J':
				t.lines = t.lines[:min(t.row, len(t.lines))]
			}
			text = text[end+1:]
		case text[0] == '\r':
			text = text[1:]
		default:
			line, rest, ended := strings.Cut(text, "\n")
			plain, _, _ := strings.Cut(line, "\x1b[K")
			for len(t.lines) <= t.row {
				t.lines = append(t.lines, "")
			}
			t.lines[t.row] = stripColors(plain)
			if ended {
				t.row++
			}
			text = rest
		}
	}
	frame := t.frame
	t.mu.Unlock()
	if frame != nil {
		frame()
	}
	return len(p), nil
}

// stripColors removes color escapes from a line.
func stripColors(line string) string {
	for {
		before, rest, found := strings.Cut(line, "\x1b[")
		if !found {
			return line
		}
		_, after, _ := strings.Cut(rest, "m")
		line = before + after
	}
}

func (t *Terminal) String() string {
	t.mu.Lock()
	defer t.mu.Unlock()
	return strings.Join(t.lines, "\n")
}
