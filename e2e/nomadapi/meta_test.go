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
		t.Fatalf("there are %d nodes, %v", len(nodes), err)
	}
	meta, id := client.Nodes().Meta(), nodes[0].ID
	written, err := meta.Apply(&api.NodeMetaApplyRequest{NodeID: id, Meta: map[string]*string{key: new("7")}}, nil)
	if err != nil || written.Meta[key] != "7" || *written.Dynamic[key] != "7" {
		t.Fatalf("written it is %+v, %v", written, err)
	}
	if read, err := meta.Read(id, nil); err != nil || read.Meta[key] != "7" {
		t.Errorf("read it is %+v, %v", read, err)
	}
	if after, err := meta.Apply(&api.NodeMetaApplyRequest{NodeID: id, Meta: map[string]*string{key: nil}}, nil); err != nil || after.Meta[key] != "" {
		t.Errorf("taken away it is %+v, %v", after, err)
	}
}
