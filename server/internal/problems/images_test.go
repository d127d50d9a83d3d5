package problems

import (
	"fmt"
	"testing"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/state"
)

func TestManyImagesAreAProblemBeforeTheLimit(t *testing.T) {
	c, count := newTestCluster(t), 0
	fillTo := func(total int) {
		command := new(state.SwapMeta)
		for ; count < total; count++ {
			swap, _ := c.Snapshot.PutImage(&cluster.PushedImage{Namespace: fmt.Sprint("team", count%2), Name: fmt.Sprint("app:", count)})
			command.Swaps = append(command.Swaps, swap)
		}
		c.apply(command)
	}
	fillTo(1799)
	c.expect()
	fillTo(1800)
	c.expect("image-limit warning: The cluster stores 1800 of at most 2000 images")
	fillTo(cluster.MaxImages)
	c.expect("image-limit critical: The cluster stores 2000 of at most 2000 images")
}
