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
		t.Error("the name of the file matters")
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
		t.Errorf("a new directory remembers %+v", previous)
	}
	here := Origin{Place: "here", Moved: 7}
	if err := dir.SaveOrigin(here); err != nil {
		t.Fatal(err)
	}
	if previous := dir.Origin(); previous != here {
		t.Errorf("it remembers %+v", previous)
	}
	if err := os.WriteFile(dir.originFile(), []byte("{"), 0o600); err != nil {
		t.Fatal(err)
	}
	if previous := dir.Origin(); previous != (Origin{}) {
		t.Errorf("of a damaged file it remembers %+v", previous)
	}
	if err := os.Remove(dir.originFile()); err != nil {
		t.Fatal(err)
	}
	if err := os.Mkdir(dir.originFile(), 0o700); err != nil {
		t.Fatal(err)
	}
	if previous := dir.Origin(); previous != (Origin{}) {
		t.Errorf("of a directory in place of the file it remembers %+v", previous)
	}
}

func TestOriginDetectsMove(t *testing.T) {
	now := time.Unix(1000, 0)
	first, moved := Origin{}.Update("here", now)
	if moved || first != (Origin{Place: "here"}) {
		t.Errorf("a new directory: %+v, moved %v", first, moved)
	}
	if again, moved := first.Update("here", now.Add(time.Hour)); moved || again != first {
		t.Errorf("a restart: %+v, moved %v", again, moved)
	}
	second, moved := first.Update("there", now)
	if !moved || second != (Origin{"there", now.UnixNano()}) {
		t.Errorf("a copy: %+v, moved %v", second, moved)
	}
	third, moved := second.Update("elsewhere", now.Add(-time.Hour))
	if !moved || third.Moved <= second.Moved {
		t.Errorf("the copy of a copy, on a machine whose clock is behind: %+v, moved %v", third, moved)
	}
}
