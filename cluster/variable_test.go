package cluster

import (
	"regexp"
	"testing"
)

func TestVariablePathEscaping(t *testing.T) {
	for text, path := range map[string]string{
		"shop/db":                   "shop/db",
		"hashi.me-v2/cloudflare":    "hashi~2Eme-v2/cloudflare",
		"a b/ö":                     "a~20b/~C3~B6",
		"home~/x":                   "home~/x",
		"~2E":                       "~7E2E",
		"~~2E.":                     "~~7E2E~2E",
		"nomad/jobs/web":            "nomad/jobs/web",
		"nomad/job-templates/small": "nomad/job-templates/small",
		"nomad/jenkins":             "~6Eomad/jenkins",
		"nomad":                     "~6Eomad",
		"nomads/x":                  "nomads/x",
		"":                          "",
	} {
		if got := VariablePath(text); got != path {
			t.Errorf("VariablePath(%q) = %q, want %q", text, got, path)
		}
		if got := VariableText(path); got != text {
			t.Errorf("%q was %q, want %q", path, got, text)
		}
	}
}

func FuzzVariablePath(f *testing.F) {
	f.Add("a.b/c", "a~2Eb/c")
	allowed := regexp.MustCompile(`^[a-zA-Z0-9-_~/]*$`)
	f.Fuzz(func(t *testing.T, a, b string) {
		if path := VariablePath(a); VariableText(path) != a || !allowed.MatchString(path) {
			t.Errorf("VariablePath(%q) = %q, which decodes to %q; want a valid path that round-trips", a, path, VariableText(path))
		}
		if a != b && VariablePath(a) == VariablePath(b) {
			t.Errorf("%q and %q have the same path %q", a, b, VariablePath(a))
		}
	})
}
