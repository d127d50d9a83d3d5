package buildcontext

import (
	"os"
	"testing"
	"time"

	"github.com/cluster/cluster/internal/testhost"
)

func TestDigestFollowsMappedWrites(t *testing.T) {
	write := func(name string) time.Time {
		_ = os.WriteFile(name, []byte{0}, 0o600)
		info, err := os.Stat(name)
		if err != nil {
			t.Fatal(err)
		}
		return info.ModTime()
	}
	for _, dir := range []string{t.TempDir(), testhost.MemoryDir(t)} {
		write(dir + "/file")
		mapped, cache, previous := testhost.MapFile(t, dir+"/file", 1), LoadDigestCache(""), ""
		cache.now = func() time.Time { return time.Now().Add(time.Hour) }
		for range 2 {
			for before := write(dir + "/clock"); write(dir + "/clock").Equal(before); { // file times are coarse
			}
			mapped[0]++
			files, err := openTree(t, dir, "", cache).Select(t.Context(), Query{Path: "file"})
			if err != nil || files[0].Digest == previous {
				t.Fatalf("%s: got %+v, %v, want a new digest", dir, files, err)
			}
			previous = files[0].Digest
		}
	}
}
