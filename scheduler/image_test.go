package scheduler

import (
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/cluster/cluster/cluster"
)

func TestImageHolders(t *testing.T) {
	now := time.Unix(10000, 0)
	id := func(i int) cluster.ID { return cluster.ID{byte(i), 0, 0, 0, 0, 0, 0x40, 0, 0x80} }
	// Each node is a letter: ready, down for long, just down, or unable to store images.
	world := func(states string) (nodes []*cluster.Node) {
		for i, state := range states {
			n := &cluster.Node{ID: id(i), Status: cluster.NodeStatusReady, Attributes: map[string]string{cluster.AttributeImages: "1"}}
			switch state {
			case 'd':
				n.Status, n.StatusUpdatedAt = cluster.NodeStatusDown, 100
			case 'j':
				n.Status, n.StatusUpdatedAt = cluster.NodeStatusDown, 9990
			case 'u':
				n.Attributes = nil
			case '-':
				continue
			}
			nodes = append(nodes, n)
		}
		return nodes
	}
	// Holders has a letter per node: whole image, copying, or none.
	for _, c := range []struct{ nodes, holders, want string }{
		{"r", "w", "w"},
		{"rr", "w-", "wc"},
		{"rru", "w--", "wc-"},
		{"rr", "ww", "ww"},
		{"rr", "wc", "wc"},
		{"jr", "ww", "ww"}, // it may return
		{"dr", "ww", "ww"}, // there is no other node
		{"dur", "ww-", "wwc"},
		{"duu", "ww-", "ww-"},
		{"drr", "www", "-ww"}, // replaced
		{"rrr", "www", "ww-"}, // one has returned
		{"-ur", "ww-", "-wc"},
		{"dr", "w-", "w-"}, // no source to copy from
		{"dr", "wc", "wc"},
		{"dr", "cw", "-w"},
	} {
		image := &cluster.PushedImage{Namespace: "default", Name: "docker.io/library/app:1"}
		for i, state := range c.holders {
			if state != '-' {
				image.Holders = append(image.Holders, cluster.ImageHolder{NodeID: id(i), Whole: state == 'w'})
			}
		}
		got := []byte(strings.Repeat("-", len(c.nodes)))
		next := ImageHolders(image, world(c.nodes), now)
		for _, h := range next {
			got[h.NodeID[0]] = 'c'
			if h.Whole {
				got[h.NodeID[0]] = 'w'
			}
		}
		if string(got) != c.want {
			t.Errorf("nodes %s, holders %s: %s, want %s", c.nodes, c.holders, got, c.want)
		}
		image.Holders = next
		if again := ImageHolders(image, world(c.nodes), now); fmt.Sprint(again) != fmt.Sprint(next) {
			t.Errorf("nodes %s, holders %s: %v, and then %v; want a stable result", c.nodes, c.holders, next, again)
		}
	}
}

func TestRepositoryImagesShareHolders(t *testing.T) {
	var nodes []*cluster.Node
	for i := range 20 {
		nodes = append(nodes, &cluster.Node{ID: cluster.ID{byte(i), 0, 0, 0, 0, 0, 0x40, 0, 0x80}, Status: cluster.NodeStatusReady, Attributes: map[string]string{cluster.AttributeImages: "1"}})
	}
	first := map[cluster.ID]bool{}
	for i := range 50 {
		one := ImageCandidates(&cluster.PushedImage{Name: fmt.Sprintf("docker.io/team/app%d:1", i)}, nodes)
		two := ImageCandidates(&cluster.PushedImage{Name: fmt.Sprintf("docker.io/team/app%d:2", i)}, nodes[1:])
		if one[0].ID != nodes[0].ID && one[0].ID != two[0].ID {
			t.Errorf("app%d: its versions are at %s and %s, want the same node", i, one[0].ID, two[0].ID)
		}
		first[one[0].ID] = true
	}
	if len(first) < 10 {
		t.Errorf("50 images are at %d of 20 nodes, want at least 10", len(first))
	}
}
