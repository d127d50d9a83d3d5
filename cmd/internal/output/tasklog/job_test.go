package tasklog

import (
	"strings"
	"testing"
)

func TestPrefixWriterEmitsWholeLines(t *testing.T) {
	var out strings.Builder
	l := newPrefixWriter("a | ")
	l.emit = func(lines []byte) error {
		out.Write(lines)
		return nil
	}
	for _, part := range []string{"on", "e\ntwo\nth", "ree\n", "four"} {
		if _, err := l.Write([]byte(part)); err != nil {
			t.Fatal(err)
		}
	}
	if err := l.Flush(); err != nil || out.String() != "a | one\na | two\na | three\na | four\n" {
		t.Errorf("got %q, %v; want four prefixed lines", out.String(), err)
	}
}
