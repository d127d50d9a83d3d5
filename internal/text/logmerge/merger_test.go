package logmerge

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Lines are ordered by time even if some nodes deliver them later than others.
func TestMergerOrdersByTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		m := New()
		var running sync.WaitGroup
		running.Go(m.Run)
		report := func(at int64, line string) {
			if err := m.Add(Chunk{At: at, To: &out, Lines: []byte(line + "\n")}); err != nil {
				t.Error(err)
			}
		}
		report(20, "second")
		report(30, "third")
		time.Sleep(mergeWindow - time.Millisecond)
		report(10, "first")
		report(40, "fourth")
		synctest.Sleep(2 * mergeMinInterval)
		if got := out.String(); got != "first\nsecond\nthird\n" {
			t.Errorf("output after the merge window = %q, want the first three lines in order", got)
		}
		report(35, "late")
		m.Close()
		running.Wait()
		if got := out.String(); !strings.HasSuffix(got, "third\nlate\nfourth\n") {
			t.Errorf("output after Close = %q, want the late line before the fourth", got)
		}
	})
}
