package datadir

import (
	"os"
	"path/filepath"
	"testing"
	"time"
)

func TestCopyHasDifferentFingerprint(t *testing.T) {
	dir := t.TempDir()
	original, copied := filepath.Join(dir, "node-id"), filepath.Join(dir, "twin")
	for _, file := range []string{original, copied} {
		if err := os.WriteFile(file, []byte("the same\n"), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	fingerprint := func(file string) string {
		t.Helper()
		text, err := Fingerprint(file)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	first := fingerprint(original)
	if first == fingerprint(copied) {
		t.Error("the copy has the fingerprint of the original")
	}
	if err := os.Rename(original, original+".old"); err != nil {
		t.Fatal(err)
	}
	if fingerprint(original+".old") != first {
		t.Error("renaming the file changed its fingerprint")
	}
	if _, err := Fingerprint(original); err == nil {
		t.Error("a missing file has a fingerprint")
	}
}

func TestOriginIsPersisted(t *testing.T) {
	dir, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	if previous := dir.Origin(); previous != (Origin{}) {
		t.Errorf("origin of a new directory = %+v, want none", previous)
	}
	here := Origin{Place: "here", Moved: 7}
	if err := dir.SaveOrigin(here); err != nil {
		t.Fatal(err)
	}
	if previous := dir.Origin(); previous != here {
		t.Errorf("origin = %+v, want %+v", previous, here)
	}
	if err := os.WriteFile(dir.originFile(), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if previous := dir.Origin(); previous != (Origin{}) {
		t.Errorf("origin from a corrupt file = %+v, want none", previous)
	}
	if err := os.Remove(dir.originFile()); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir.originFile(), 0o700); err != nil {
		t.Fatal(err)
	}
	if previous := dir.Origin(); previous != (Origin{}) {
		t.Errorf("origin with a directory in place of the file = %+v, want none", previous)
	}
}

func TestOriginDetectsMove(t *testing.T) {
	now := time.Unix(1000, 0)
	first, moved := Origin{}.Update("here", now)
	if moved || first != (Origin{Place: "here"}) {
		t.Errorf("a new directory: %+v, moved %v; want place \"here\", not moved", first, moved)
	}
	if again, moved := first.Update("here", now.Add(time.Hour)); moved || again != first {
		t.Errorf("a restart: %+v, moved %v; want no change", again, moved)
	}
	second, moved := first.Update("there", now)
	if !moved || second != (Origin{"there", now.UnixNano()}) {
		t.Errorf("a copy: %+v, moved %v; want a move to \"there\"", second, moved)
	}
	third, moved := second.Update("elsewhere", now.Add(-time.Hour))
	if !moved || third.Moved <= second.Moved {
		t.Errorf("copy of a copy with a slow clock: %+v, moved %v; want a later move", third, moved)
	}
}
