package volume

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"

	"github.com/cluster/cluster/cluster"
)

// A new volume is unclaimed unless it has a configured owner or any content.
func TestUnclaimed(t *testing.T) {
	m, _, err := Open(t.TempDir())
	if err != nil {
		t.Fatal(err)
	}
	hostDir := t.TempDir()
	for i, v := range []cluster.Volume{
		{Name: "new"}, {Name: "owned", Parameters: map[string]string{"uid": strconv.Itoa(os.Geteuid())}}, {Name: "registered", HostPath: hostDir},
	} {
		v.ID, v.Namespace = cluster.ID{byte(i) + 1}, "default"
		made, err := m.Create(v)
		if err != nil {
			t.Fatal(err)
		}
		if got := m.Unclaimed(v.ID.String()); got != (v.Name == "new") {
			t.Errorf("%s: Unclaimed = %v, want %v", v.Name, got, !got)
		}
		if err := os.WriteFile(filepath.Join(made.HostPath, "data"), nil, 0o600); err != nil {
			t.Fatal(err)
		}
		if m.Unclaimed(v.ID.String()) {
			t.Errorf("volume %s has data, but is unclaimed", v.Name)
		}
	}
	if m.Unclaimed("") || m.Unclaimed(cluster.ID{9}.String()) {
		t.Error("an unknown volume is reported as unclaimed")
	}
}
