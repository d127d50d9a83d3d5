package nomadapi

import (
	"bytes"
	"fmt"
	"io"
	"os"
	"testing"

	"github.com/hashicorp/nomad/api"
)

// The client verifies the snapshot's digest when it saves it.
func TestSnapshotSaveAndRestore(t *testing.T) {
	client := connect(t)
	name := fmt.Sprintf("nomadapi-%d", os.Getpid())
	namespaces := client.Namespaces()
	if _, err := namespaces.Register(&api.Namespace{Name: name, Description: "before"}, nil); err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { namespaces.Delete(name, nil) })
	snapshot, err := client.Operator().Snapshot(nil)
	if err != nil {
		t.Fatal(err)
	}
	saved, err := io.ReadAll(snapshot)
	if err != nil {
		t.Fatal(err)
	}
	snapshot.Close()
	if _, err := namespaces.Register(&api.Namespace{Name: name, Description: "after"}, nil); err != nil {
		t.Fatal(err)
	}
	if _, err := client.Operator().SnapshotRestore(bytes.NewReader(saved[:len(saved)/2]), nil); err == nil {
		t.Error("a truncated snapshot was restored")
	}
	if _, err := client.Operator().SnapshotRestore(bytes.NewReader(saved), nil); err != nil {
		t.Fatal(err)
	}
	found, _, err := namespaces.Info(name, nil)
	if err != nil || found.Description != "before" {
		t.Errorf("after the restore: %+v, %v; want the description \"before\"", found, err)
	}
}
