package termfmt

import "testing"

// Untrusted text cannot control the terminal.
func TestPrintable(t *testing.T) {
	if got := Printable("a\x1b[2Jb\u202e\u009bc\td\n"); got != "a[2Jbc\td\n" {
		t.Errorf("got %q, want the text without control characters", got)
	}
}
