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

	request := volumeRequest(2, "data")
	request.CreateTime = old.CreateTime + 1
	replacement, err := m.Create(request)
	if err != nil {
		t.Fatal(err)
	}
	for i := range 100 { // the order of a map varies
		if err := m.SetOldCopy(old.ID, i < 50); err != nil {
			t.Fatal(err)
		}
		if got, _, _ := m.Find(old.Namespace, "data"); got.ID != replacement.ID {
			t.Fatalf("found volume %s, want the replacement %s", got.ID, replacement.ID)
		}
	}
}
