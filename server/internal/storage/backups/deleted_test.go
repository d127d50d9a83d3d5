package backups

import (
	"fmt"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func TestRecordDisplacesTheOldestOfItsOwnKind(t *testing.T) {
	records := func(count int, namespace, name func(i int) string) (all []DeletedVolume) {
		for i := range count {
			all = append(all, DeletedVolume{Volume: &cluster.Volume{Namespace: namespace(i), Name: name(i), ID: cluster.ID{1, byte(i), byte(i >> 8)}}})
		}
		return append(all, DeletedVolume{Volume: &cluster.Volume{Namespace: "quiet", Name: "data"}})
	}
	shop, data := func(int) string { return "shop" }, func(int) string { return "data" }
	numbered := func(i int) string { return fmt.Sprint("n", i) }
	for name, c := range map[string]struct {
		all  []DeletedVolume
		want int // an index, or -1
	}{
		"space left":     {records(maxDeletedPerName-1, shop, data), -1},
		"busy name":      {records(maxDeletedPerName, shop, data), maxDeletedPerName - 1},
		"busy namespace": {records(maxDeletedPerNamespace, shop, numbered), maxDeletedPerNamespace - 1},
		"full cluster":   {records(maxDeleted-1, numbered, data), maxDeleted - 1},
	} {
		var want *cluster.Volume
		if c.want >= 0 {
			want = c.all[c.want].Volume
		}
		if got := displacedBy(&cluster.Volume{Namespace: "shop", Name: "data", ID: cluster.ID{2}}, c.all); got != want {
			t.Errorf("%s: displaced %+v, want %+v", name, got, want)
		}
	}
}
