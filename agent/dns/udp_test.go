package dns

import (
	"slices"
	"testing"
)

// backlogConn always has the same number of packets to read.
type backlogConn struct {
	batchConn
	packets int
}

func (c backlogConn) read(ms []message) (int, error) { return min(c.packets, len(ms)), nil }

func TestBatchGrowsOnlyWhenFilled(t *testing.T) {
	for packets, want := range map[int][]int{
		1:    {2, 2, 2},
		5:    {2, 4, 8, 8},
		1000: {2, 4, 8, 16, 32, 64, 64},
	} {
		var b batch
		var sizes []int
		for range want {
			n, err := b.read(backlogConn{packets: packets})
			if err != nil || n == 0 || n > len(b.out) {
				t.Fatalf("read = %d, %v, with buffers for %d responses", n, err, len(b.out))
			}
			sizes = append(sizes, len(b.in))
		}
		if !slices.Equal(sizes, want) {
			t.Errorf("batch sizes with %d queued packets = %v, want %v", packets, sizes, want)
		}
	}
}
