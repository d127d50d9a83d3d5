package nodedns

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

var resolvConfSamples = map[string]string{
	"": "[] []",
	"nameserver 10.0.0.1\nsearch home.lan\tcorp.test # office\r\n": "[home.lan corp.test] []",
	"search a.test\ndomain b.test\n; search c.test\nsearch\n":      "[b.test] []",
	"options edns0\nsearch .\noptions ndots:2 timeout:1":           "[] [edns0 ndots:2 timeout:1]",
}

func TestParseSettings(t *testing.T) {
	for text, want := range resolvConfSamples {
		if got := parseSettings(text); fmt.Sprint(got.Searches, got.Options) != want {
			t.Errorf("%q: got %+v, want %s", text, got, want)
		}
	}
}

// FuzzParseSettings checks that no value can add a line to a task's resolv.conf.
func FuzzParseSettings(f *testing.F) {
	for text := range resolvConfSamples {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		got := parseSettings(text)
		for _, value := range slices.Concat(got.Searches, got.Options) {
			if value == "" || strings.ContainsAny(value, " \r\n#;") {
				t.Errorf("%q has the value %q, want a non-empty word", text, value)
			}
		}
	})
}
