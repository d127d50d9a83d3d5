package render

import (
	"bytes"
	"maps"
	"strings"
	"testing"

	"github.com/hashicorp/go-envparse"
)

func TestEnvTemplateAcceptsLongValues(t *testing.T) {
	for _, c := range []struct{ quote, source, value string }{
		{`"`, `a\n\"\\ #\ud83d\ude00é`, "a\n\"\\ #😀é"},
		{`'`, `a\ "#é `, `a\ "#é `},
		{``, `a b\é.`, `a b\é.`},
	} {
		for shift := range len(c.source) {
			padding := strings.Repeat("x", shift)
			text := "A=1\nexport K=" + c.quote + padding + strings.Repeat(c.source, 9000) + c.quote + " # it's long\nB=2\n"
			got, err := parseEnvTemplate([]byte(text))
			if err != nil || !maps.Equal(got, map[string]string{"A": "1", "B": "2", "K": padding + strings.Repeat(c.value, 9000)}) {
				t.Fatalf("%s, shifted by %d: %d bytes, %v; want all values intact", c.source, shift, len(got["K"]), err)
			}
		}
	}
	_, err := parseEnvTemplate([]byte("\nK=" + strings.Repeat("x", 128<<10)))
	if err == nil || !strings.HasPrefix(err.Error(), "error on line 2: K exceeds the limit of 128 KB") {
		t.Error(err)
	}
}

// FuzzEnvTemplate splits a line in the middle of the input, and compares with envparse on the whole.
func FuzzEnvTemplate(f *testing.F) {
	f.Add(`"`, `a\n\u00e9" 'b' c`)
	f.Add(``, "a  b\nC=d")
	f.Fuzz(func(t *testing.T, before, after string) {
		if len(before)+len(after) > 1000 || strings.Contains(before+after, "#") { // see splitEnvLine
			return
		}
		text := []byte("K=" + before + strings.Repeat("x", envChunk-len(before)-len(after)/2) + after)
		want, wantErr := envparse.Parse(bytes.NewReader(text))
		if got, err := parseEnvTemplate(text); (err == nil) != (wantErr == nil) || !maps.Equal(got, want) {
			t.Errorf("%q, %q: %v, want %v", before, after, err, wantErr)
		}
	})
}
