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
func (c *OutputWatcher) Write(p []byte) (int, error) {
	c.Text.Write(p)
	if c.Until != "" && strings.Contains(c.Text.String(), c.Until) {
		c.Until = ""
		c.OnMatch()
	}
	return len(p), nil
}

// Tee writes to a and then to b.
type Tee struct{ A, B *OutputWatcher }

// Write implements [io.Writer].
func (w Tee) Write(p []byte) (int, error) {
	_, _ = w.A.Write(p)
	return w.B.Write(p)
}

// Terminal interprets the escape sequences of the live view.
type Terminal struct {
	mu    sync.Mutex
	lines []string
	row   int
	frame func() // called after each write, if not nil
}

// Write implements [io.Writer].
func (s *Terminal) Write(p []byte) (int, error) {
	s.mu.Lock()
	text := string(p)
	for text != "" {
		switch {
		case strings.HasPrefix(text, "\x1b["):
			end := strings.IndexFunc(text[2:], func(r rune) bool { return r >= '@' && r <= '~' }) + 2
			n := 0
			_, _ = fmt.Sscanf(text[2:end], "%d", &n)
			switch text[end] {
			case 'A':
				s.row = max(s.row-n, 0)
			case 'J':
				s.lines = s.lines[:min(s.row, len(s.lines))]
			}
			text = text[end+1:]
		case text[0] == '\r':
			text = text[1:]
		default:
			line, rest, ended := strings.Cut(text, "\n")
			plain, _, _ := strings.Cut(line, "\x1b[K")
			for len(s.lines) <= s.row {
				s.lines = append(s.lines, "")
			}
			s.lines[s.row] = stripColors(plain)
			if ended {
				s.row++
			}
			text = rest
		}
	}
	frame := s.frame
	s.mu.Unlock()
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

func (s *Terminal) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return strings.Join(s.lines, "\n")
}
