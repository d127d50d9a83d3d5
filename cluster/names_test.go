package cluster

import (
	"regexp"
	"strings"
	"testing"
)

// Reference implementations of the name checks.
var (
	nameRule     = regexp.MustCompile(`^[a-zA-Z0-9_-]{1,128}$`)
	labelRule    = regexp.MustCompile(`^(?i:[a-z0-9]|[a-z0-9][a-z0-9-]{0,61}[a-z0-9])$`)
	hostnameRule = regexp.MustCompile(`^(?i:[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?\.)*(?i:[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)\.?$`)
)

func FuzzNameChecks(f *testing.F) {
	for _, text := range []string{
		"", ".", "-", "_", "a", "A.b", "a.b.", "a..b", ".a", "a-", "-a", "a-b", "a_b", "a b", "a\n", "a\x00", "ä", "ſ", "K", "a/b",
		strings.Repeat("a", 63), strings.Repeat("a", 64), strings.Repeat("a", 128), strings.Repeat("a", 129),
		strings.Repeat("a.", 126) + "a", strings.Repeat("a.", 127),
	} {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		for _, rule := range []struct {
			name      string
			got, want bool
		}{
			{"name", IsName(text, "_-"), nameRule.MatchString(text)},
			// A case-insensitive regular expression matches the Kelvin sign and ſ as k and s, but
			// DNS does not.
			{"label", isLabel(text), labelRule.MatchString(text) && !strings.ContainsAny(text, "\u212a\u017f")},
			{"hostname", isHostname(text), len(text) <= 253 && hostnameRule.MatchString(text) && !strings.ContainsAny(text, "\u212a\u017f")},
		} {
			if rule.got != rule.want {
				t.Errorf("%s %q: got %v, want %v", rule.name, text, rule.got, rule.want)
			}
		}
	})
}
