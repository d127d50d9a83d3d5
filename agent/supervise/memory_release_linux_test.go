package supervise

import (
	"os"
	"slices"
	"strings"
	"testing"
)

func TestCleanMappings(t *testing.T) {
	const smaps = `00400000-01001000 r-xp 00000000 fe:00 12 /opt/my cluster
Rss:                8000 kB
Anonymous:             0 kB
01001000-02001000 r--p 00c01000 fe:00 12 /opt/my cluster
Anonymous:             4 kB
02001000-02101000 rw-p 01c01000 fe:00 12 /opt/my cluster
Anonymous:             0 kB
c000000000-c000400000 rw-p 00000000 00:00 0
Anonymous:             0 kB
7f0000000000-7f0000001000 r--p 00000000 fe:00 13 /opt/other
Anonymous:             0 kB
`
	if got := cleanMappings(strings.NewReader(smaps), "/opt/my cluster"); !slices.Equal(got, []memoryMapping{{0x400000, 0x1001000}}) {
		t.Errorf("mappings = %x, want only the binary's clean range", got)
	}
}

func TestSettleReleasesMemory(t *testing.T) {
	before := residentFileBytes(t)
	ReleaseMemory()
	if after := residentFileBytes(t); after >= before {
		t.Errorf("%d bytes of the binary are resident, want less than %d", after, before)
	}
}

// residentFileBytes returns the size of this process's resident file mappings.
func residentFileBytes(t *testing.T) (bytes int64) {
	text, err := os.ReadFile("/proc/self/statm")
	if err != nil {
		t.Fatal(err)
	}
	pages, ok := parseUint32(strings.Fields(string(text))[2])
	if !ok {
		t.Fatalf("unexpected process status: %s", text)
	}
	return int64(pages) * int64(os.Getpagesize())
}
