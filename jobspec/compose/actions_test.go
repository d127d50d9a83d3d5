package compose

import (
	"slices"
	"strings"
	"testing"
)

func TestParseCommandRefusesWhatWouldNotRunAsWritten(t *testing.T) {
	for _, c := range []struct {
		value   any
		words   []string
		problem string
	}{
		{value: `sh -c 'dump >file; sync'`, words: []string{"sh", "-c", "dump >file; sync"}},
		{value: "flush end\n", words: []string{"flush", "end"}},
		{value: []any{"sleep", 1, ""}, words: []string{"sleep", "1", ""}},
		{value: "dump >file", problem: "without a shell"},
		{value: "dump 2>&1", problem: "without a shell"},
		{value: "lock && flush", problem: "without a shell"},
		{value: "dump end | gzip", problem: "without a shell"},
		{value: "login '" + secret, problem: "quotes"},
		{value: " ", problem: "expected a command"},
		{value: false, problem: "expected a command"},
		{value: []any{}, problem: "expected a command"},
		{value: []any{"", "a"}, problem: "expected a command"},
		{value: []any{"a", []any{"b"}}, problem: "expected a command"},
	} {
		words, err := parseCommand(c.value)
		if !slices.Equal(words, c.words) || (err == nil) != (c.problem == "") ||
			err != nil && (!strings.Contains(err.Error(), c.problem) || strings.Contains(err.Error(), secret)) {
			t.Errorf("%#v: got %q, %v; want %q, %q", c.value, words, err, c.words, c.problem)
		}
	}
}

func TestOneOffContainerHasNoBackupHooks(t *testing.T) {
	in := newInput(t, `{services: {s: {image: i, volumes: ["data:/d"], x-cluster: {before-backup: flush}}}, volumes: {data: }}`)
	in.OneOff = &OneOff{Service: in.Project.Services["s"], Suffix: "x"}
	result := Translate(in)
	expect(t, describe(t, result), `action "before-backup"`)
	expect(t, describe(t, &Result{Jobs: []*Job{result.OneOff}}), "volume_mount", "!action")
}
