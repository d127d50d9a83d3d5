package passthrough

import (
	"net/url"
	"strings"
	"testing"
)

// FuzzRawPath checks that a backend decodes the path that the rules matched.
func FuzzRawPath(f *testing.F) {
	for _, seed := range []string{"/a/%2F|", "//a%2F^", "/a b#c\\", "/é?x", "/%25{"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		u, err := url.ParseRequestURI(text)
		if err != nil || !strings.HasPrefix(text, "/") {
			return
		}
		pinned := *u
		PinRawPath(&pinned)
		for _, target := range []string{RequestTarget(u), pinned.RequestURI()} {
			path, _, _ := strings.Cut(target, "?")
			sent, _, _ := strings.Cut(text, "?")
			if got, err := url.PathUnescape(path); err != nil || got != u.Path || strings.ContainsAny(path, " #\\") || strings.Count(path, "/") != strings.Count(sent, "/") {
				t.Errorf("%q is sent as %q, want the same path, escaped", text, target)
			}
		}
	})
}
