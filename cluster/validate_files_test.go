package cluster

import (
	"strings"
	"testing"
)

func TestChecksums(t *testing.T) {
	for text, good := range map[string]bool{
		"sha256:" + strings.Repeat("ab", 32): true, strings.Repeat("ab", 32): true, "md5:" + strings.Repeat("0", 32): true, "file:https://example.org/SHA256SUMS": true,
		"abcd": false, "": false, strings.Repeat("xy", 32): false, "sha256:" + strings.Repeat("ab", 16): false, "file:SHA256SUMS": false, "file:/etc/sums": false,
	} {
		if err := checkChecksum(text); (err == nil) != good {
			t.Errorf("%q: %v, want it good: %v", text, err, good)
		}
	}
}

func TestSetgidTemplateWarnsWithoutImage(t *testing.T) {
	for hasImage, want := range map[bool]int{true: 0, false: 1} {
		var v validator
		var at Path
		v.templates(at, []Template{{EmbeddedTmpl: "x", DestPath: "local/x", Perms: "2755", ChangeMode: "restart"}}, hasImage)
		if len(v.warnings) != want || len(v.problems) > 0 {
			t.Errorf("with an image: %v: warnings %v, problems %v; want %d warnings and no problems", hasImage, v.warnings, v.problems, want)
		}
	}
}
