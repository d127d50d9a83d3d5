package giturl

import (
	"slices"
	"testing"
)

var examples = map[string]string{
	"git@example.org:acme/shop.git":     "ssh://git@example.org/~/acme/shop.git",
	"example.org:acme/shop.git":         "ssh://example.org/~/acme/shop.git",
	"me@example.org:/srv/shop.git":      "ssh://me@example.org/srv/shop.git",
	"ssh://example.org:2222/shop":       "ssh://example.org:2222/shop",
	"https://acme@example.org/_git/app": "https://acme@example.org/_git/app",
	"https:/example.org/shop":           "",
	"file:///srv/shop.git":              "",
	"/srv/shop.git":                     "",
	"ext::sh":                           "",
}

func TestParse(t *testing.T) {
	for text, want := range examples {
		if u, err := Parse(text); (err != nil) != (want == "") || err == nil && u.String() != want {
			t.Errorf("%s: got %v, %v; want %q", text, u, err, want)
		}
	}
}

func FuzzParse(f *testing.F) {
	for text := range examples {
		f.Add(text)
	}
	f.Fuzz(func(t *testing.T, text string) {
		if u, err := Parse(text); err == nil && (u.Hostname() == "" || !slices.Contains([]string{"https", "http", "ssh"}, u.Scheme)) {
			t.Errorf("got %#v", u)
		}
	})
}
