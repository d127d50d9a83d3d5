package agent

import (
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"
)

func TestJoinFlagIsRemovedFromArgs(t *testing.T) {
	for line, want := range map[string]string{
		"agent -join TOKEN -name n":     "agent -name n",
		"agent --join=TOKEN -name n":    "agent -name n",
		"agent -name n -join -":         "agent -name n",
		"agent -name n":                 "agent -name n",
		"agent -joint x -- -join TOKEN": "agent -joint x -- -join TOKEN",
	} {
		if got := withoutJoinFlag(strings.Fields(line)); !slices.Equal(got, strings.Fields(want)) {
			t.Errorf("withoutJoinFlag(%q) = %q, want %q", line, got, want)
		}
	}
}

func TestJoinTokenSources(t *testing.T) {
	file := filepath.Join(t.TempDir(), "token")
	if err := os.WriteFile(file, []byte("in the file\n"), 0o600); err != nil {
		t.Fatal(err)
	}
	for _, test := range []struct {
		spec, env string
		want      string
		visible   bool
	}{
		{"TOKEN", "", "TOKEN", true},
		{"TOKEN", "TOKEN", "TOKEN", true},
		{"@" + file, "", "in the file\n", false},
		{"@" + file, "ANOTHER", "in the file\n", true},
		{"-", "", "typed", false},
		{"", "", "", false},
	} {
		source := JoinSource{Spec: test.spec, Stdin: strings.NewReader("typed")}
		text, err := source.read()
		visible := source.isExposed(func(string) string { return test.env })
		if err != nil || text != test.want || visible != test.visible {
			t.Errorf("%q with %q: %q, visible %v, %v; want %q, visible %v", test.spec, test.env, text, visible, err, test.want, test.visible)
		}
	}
}

func TestJoinTokenFileEncodings(t *testing.T) {
	for _, file := range []string{"\xef\xbb\xbfab\r\n", "\xff\xfea\x00b\x00\r\x00\n\x00"} {
		if got, err := (JoinSource{Spec: "-", Stdin: strings.NewReader(file)}).read(); err != nil || got != "ab\n" {
			t.Errorf("%q: %q, %v; want \"ab\\n\"", file, got, err)
		}
	}
}
