package filetree

import (
	"archive/tar"
	"encoding/json"
	"strings"
	"testing"
)

func TestDigestsAreThoseOfStoredManifests(t *testing.T) {
	file, _ := Digest(File{Name: "bin/tool", Type: tar.TypeReg, Attributes: Attributes{Mode: 0o750}}, strings.NewReader("text"))
	dir, _ := Digest(File{Name: ".", Type: tar.TypeDir}, nil)
	if got, want := file+" "+dir, "mDvn1JjE cpm1neC1"; got != want {
		t.Errorf("digests = %s, want %s", got, want)
	}
}

func FuzzNameStaysInsideTheTree(f *testing.F) {
	for _, seed := range []string{".", "a/b c", "\xff%2F\n", "../a", "/a", "a/../..", "", "a//b", "%2E%2E"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		var name, decoded Name
		if name.UnmarshalText([]byte(text)) != nil {
			return
		}
		if name == "" || name[0] == '/' || strings.Contains("/"+string(name)+"/", "/../") {
			t.Errorf("%q is accepted as %q", text, name)
		}
		encoded, _ := json.Marshal(name)
		if err := json.Unmarshal(encoded, &decoded); err != nil || decoded != name {
			t.Errorf("%q is decoded as %q: %v", name, decoded, err)
		}
	})
}
