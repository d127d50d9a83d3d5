package taskexec

import (
	"io"
	"strings"
	"testing"
	"testing/iotest"
)

// ~. at the start of a line disconnects, however the input is split into reads.
func TestEscapeSequenceDisconnects(t *testing.T) {
	for _, c := range []struct {
		typed, passed string
		left          bool
	}{
		{"ls\r", "ls\r", false},
		{"~.ls", "", true},
		{"ls\r~.x", "ls\r", true},
		{"ls\n~.x", "ls\n", true},
		{"a~.b", "a~.b", false},
		{"~~.\r", "~.\r", false},
		{"~/bin/x\r~a", "~/bin/x\r~a", false},
		{"\r~\r~.", "\r~\r", true},
	} {
		for name, from := range map[string]io.Reader{"at once": strings.NewReader(c.typed), "key by key": iotest.OneByteReader(strings.NewReader(c.typed))} {
			left := false
			got, err := io.ReadAll(&escapeReader{from: from, escape: '~', disconnect: func() { left = true }, atLineStart: true})
			if err != nil || string(got) != c.passed || left != c.left {
				t.Errorf("%q %s: passed %q, disconnected %v, %v; want %q, %v", c.typed, name, got, left, err, c.passed, c.left)
			}
		}
	}
}
