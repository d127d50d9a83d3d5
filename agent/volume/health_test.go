package volume

import (
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestOldCopyIsNotMountedAfterARestart(t *testing.T) {
	dir := t.TempDir()
	m := openManager(t, dir)
	old, err := m.Create(volumeRequest(1, "data"))
	if err != nil {
		t.Fatal(err)
	}
	if err := m.ReleaseName(old.ID); err != nil {
		t.Fatal(err)
	}
	m = openManager(t, dir)
	_, _, err = m.Find(old.Namespace, "data")
	wantError(t, err, cluster.CodeUnavailable, "only an old copy")

	replacement, err := m.Create(volumeRequest(2, "data"))
	if err != nil {
		t.Fatal(err)
	}
	for range 50 { // the order of a map varies
		if got, _, _ := m.Find(old.Namespace, "data"); got.ID != replacement.ID {
			t.Fatalf("found volume %s, want the replacement %s", got.ID, replacement.ID)
		}
	}
}
