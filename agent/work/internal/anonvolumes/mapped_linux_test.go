package anonvolumes

import (
	"testing"

	"github.com/cluster/cluster/internal/testhost"
)

func TestVolumeWithMappedWriteIsKept(t *testing.T) {
	n := newTestNode(t)
	n.dir = testhost.MemoryDir(t)
	n.must(n.open())
	n.start(request(second, 1))
	testhost.MapFile(t, n.start(request(first, 0))+"/default.conf", 1)[0]++
	clear(n.active)
	n.must(n.open())
	n.expectWritten(1)
}
