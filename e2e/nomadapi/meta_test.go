package nomadapi

import (
	"testing"

	"github.com/hashicorp/nomad/api"
)

// TestNodeMeta makes the requests of Nomad's `node meta apply` and `node meta read`.
func TestNodeMeta(t *testing.T) {
	client, key := connect(t), uniqueName("rack")
	nodes, _, err := client.Nodes().List(nil)
	if err != nil || len(nodes) == 0 {
		t.Fatalf("%d nodes, %v; want at least 1", len(nodes), err)
	}
	meta, id := client.Nodes().Meta(), nodes[0].ID
	written, err := meta.Apply(&api.NodeMetaApplyRequest{NodeID: id, Meta: map[string]*string{key: new("7")}}, nil)
	if err != nil || written.Meta[key] != "7" || *written.Dynamic[key] != "7" {
		t.Fatalf("after apply: %+v, %v; want the value 7", written, err)
	}
	if read, err := meta.Read(id, nil); err != nil || read.Meta[key] != "7" {
		t.Errorf("read: %+v, %v; want the value 7", read, err)
	}
	if after, err := meta.Apply(&api.NodeMetaApplyRequest{NodeID: id, Meta: map[string]*string{key: nil}}, nil); err != nil || after.Meta[key] != "" {
		t.Errorf("after unset: %+v, %v; want no value", after, err)
	}
}
