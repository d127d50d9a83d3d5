package tasklog

import (
	"bytes"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// Lines are ordered by time even if some nodes deliver them later than others.
func TestLogMergerOrdersByTime(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var out bytes.Buffer
		m := newLogMerger()
		var running sync.WaitGroup
		running.Go(m.run)
		report := func(at int64, line string) {
			if err := m.add(logChunk{at: at, to: &out, lines: []byte(line + "\n")}); err != nil {
				t.Error(err)
			}
		}
		report(20, "second")
		report(30, "third")
		time.Sleep(mergeWindow - time.Millisecond)
		report(10, "first")
		report(40, "fourth")
		time.Sleep(2 * mergeMinInterval)
		synctest.Wait()
		if got := out.String(); got != "first\nsecond\nthird\n" {
			t.Errorf("after the time that lines wait there is %q", got)
		}
		report(35, "late")
		m.close()
		running.Wait()
		if got := out.String(); !strings.HasSuffix(got, "third\nlate\nfourth\n") {
			t.Errorf("at the end there is %q", got)
		}
	})
}
