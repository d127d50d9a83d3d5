package diskio

import (
	"bytes"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"
)

func TestStalledQueueKeepsOnlyTheNewestReplacement(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var q Queue
		disk, written, start := make(chan struct{}), "", time.Now()
		for _, text := range []string{"a", "b", "c"} {
			if err := q.Replace(time.Second, func() error { <-disk; written += text; return nil }); !errors.Is(err, ErrStalled) {
				t.Errorf("write %s: error = %v, want ErrStalled", text, err)
			}
		}
		if _, err := Read(&q, func() (int, error) { written += "read"; return 0, nil }); !errors.Is(err, ErrStalled) {
			t.Errorf("read: error = %v, want ErrStalled", err)
		}
		if waited := time.Since(start); waited != time.Second {
			t.Errorf("callers waited %v, want one timeout of 1s", waited)
		}
		close(disk)
		q.Flush()
		if written != "ac" {
			t.Errorf("written = %q, want ac", written)
		}
		if err := q.Do(time.Second, func() error { return io.EOF }); err != io.EOF {
			t.Errorf("after the recovery: error = %v, want the operation's EOF", err)
		}
	})
}

func TestLogWriterLimitsItsBacklog(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		from, to := io.Pipe()
		w, line := LogWriter(to), []byte{0}
		var want []byte
		for i := range maxLogBacklog + 10 {
			line[0] = byte(i)
			want = append(want, line...)
			w.Write(line)
		}
		time.AfterFunc(time.Second, func() { to.Close() })
		if got, _ := io.ReadAll(from); !bytes.Equal(got, want[:maxLogBacklog]) {
			t.Errorf("log has %d lines, want the first %d in order", len(got), maxLogBacklog)
		}
	})
}
