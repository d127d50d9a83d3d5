package cli

import (
	"io"
	"strings"
	"testing"
)

func TestConfirmReadsOneLinePerPrompt(t *testing.T) {
	for _, c := range []struct {
		input string
		want  []bool
	}{
		{"y\nn\n", []bool{true, false}}, // each prompt reads its own line
		{"what\n YES \n", []bool{true}},
		{"", []bool{false}},
		{"no", []bool{false}},
	} {
		command := testContext(t, c.input, nil)
		for i, want := range c.want {
			if got := command.Confirm("Continue?"); got != want {
				t.Errorf("input %q: answer %d = %v, want %v", c.input, i, got, want)
			}
		}
	}
}

// testContext returns the context of a command without a terminal, whose output is discarded.
func testContext(t *testing.T, stdin string, env map[string]string) *Context {
	app := &App{
		Stdin: strings.NewReader(stdin), Stdout: io.Discard, Stderr: io.Discard,
		Getenv:   func(name string) string { return env[name] },
		Terminal: func() (TerminalSize, bool) { return TerminalSize{}, false },
	}
	return app.NewContext(t.Context())
}
