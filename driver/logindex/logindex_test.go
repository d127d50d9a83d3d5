package logindex

import (
	"bytes"
	"os"
	"path/filepath"
	"slices"
	"testing"
	"time"
)

const second = int64(time.Second)

func encodeAll(records ...Record) (all []byte) {
	for _, r := range records {
		all = append(all, r.encode()...)
	}
	return all
}

func readerOf(index []byte) Reader { return NewReader(bytes.NewReader(index), int64(len(index))) }

func readIndex(t *testing.T, logFile string) []byte {
	t.Helper()
	index, err := os.ReadFile(Path(logFile))
	if err != nil {
		t.Fatal(err)
	}
	return index
}

func TestIndexNameMatchesNoLogPattern(t *testing.T) {
	got := Path("logs/my.web.stdout.12")
	if got != "logs/.my.web-stdout-12.idx" || !IsIndex(filepath.Base(got)) || IsIndex(".web.stdout.0") {
		t.Errorf("got %q, want logs/.my.web-stdout-12.idx", got)
	}
}

func TestRange(t *testing.T) {
	index := encodeAll(Record{10, 1}, Record{20, 2}, Record{30, unknownTime}, Record{40, 4})
	for _, c := range []struct {
		name       string
		index      []byte
		begin, end int64
		want       []Record
	}{
		{"no index", nil, 5, 9, []Record{{5, 0}}},
		{"starts before the index", index, 0, 25, []Record{{0, 0}, {10, 1}, {20, 2}}},
		{"within one record", index, 12, 20, []Record{{12, 1}}},
		{"unknown time", index, 20, 99, []Record{{20, 2}, {30, 0}, {40, 4}}},
		{"torn record", index[:40], 15, 99, []Record{{15, 1}, {20, 2}}},
		{"zeros after a power failure", append(index[:32:32], make([]byte, 160)...), 25, 99, []Record{{25, 2}}},
	} {
		if got := readerOf(c.index).Range(c.begin, c.end); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", c.name, got, c.want)
		}
	}
}

func TestBefore(t *testing.T) {
	index := encodeAll(Record{10, 10}, Record{20, 20}, Record{30, unknownTime}, Record{40, 40}, Record{50, 15})
	for at, want := range map[int64]int64{5: 0, 10: 0, 11: 20, 16: 20, 21: 30, 40: 30, 41: 60} {
		if got := readerOf(index).Before(at, 60); got != want {
			t.Errorf("before %d: got %d bytes, want %d", at, got, want)
		}
	}
	if got := (Reader{}).Before(99, 60); got != 0 {
		t.Errorf("without an index: got %d bytes, want 0", got)
	}
}

func TestWriterMergesCloseWrites(t *testing.T) {
	logFile := filepath.Join(t.TempDir(), "web.stdout.0")
	w := NewWriter(logFile, 10<<20)
	defer w.Close()
	for _, r := range []Record{{0, second}, {5, second + 1000}, {9, 2 * second}, {9, 3 * second}, {12, second}} {
		w.Mark(r.Offset, time.Unix(0, r.Time))
	}
	if got := readIndex(t, logFile); !bytes.Equal(got, encodeAll(Record{0, second}, Record{9, 3 * second}, Record{12, second})) {
		t.Errorf("got %v, want 3 records", readerOf(got).Range(0, 99))
	}
}

func TestWriterRepairsIndexAfterCrash(t *testing.T) {
	whole := encodeAll(Record{0, 1}, Record{10, 2}, Record{20, 3}, Record{30, 4}) // the log file has 20 bytes
	for size := range len(whole) + 1 {
		for _, zeros := range []int{0, 100} {
			logFile := filepath.Join(t.TempDir(), "web.stdout.0")
			kept := size / recordSize * recordSize
			left := whole[:size]
			if zeros > 0 {
				left = append(whole[:kept:kept], make([]byte, zeros)...)
			}
			if err := os.WriteFile(Path(logFile), left, 0o600); err != nil {
				t.Fatal(err)
			}
			w := NewWriter(logFile, 0)
			w.Mark(20, time.Unix(9, 0))
			w.Close()
			want := slices.Concat(whole[:min(kept, 2*recordSize)], Record{20, 9 * second}.encode())
			if got := readIndex(t, logFile); !bytes.Equal(got, want) {
				t.Errorf("%d bytes and %d zeros: got %x, want %x", size, zeros, got, want)
			}
		}
	}
}

func TestIndexSizeIsLimited(t *testing.T) {
	const limit, writes = 1 << 20, 100_000
	for pause, timed := range map[time.Duration]bool{2 * time.Millisecond: true, time.Second: true, time.Hour: false} {
		logFile := filepath.Join(t.TempDir(), "web.stdout.0")
		w, at := NewWriter(logFile, limit), time.Unix(1, 0)
		for offset := range int64(writes) { // one byte each
			at = at.Add(pause)
			w.Mark(offset, at)
		}
		w.Close()
		index := readIndex(t, logFile)
		last := readerOf(index).Range(writes-1, writes)[0].Time
		if len(index) > limit/2 || timed != (last != 0) || timed && at.Sub(time.Unix(0, last)) > time.Minute {
			t.Errorf("a write every %v: %d bytes, the last time is %d; want at most %d bytes", pause, len(index), last, limit/2)
		}
	}
}

func TestWriterDoesNotFollowLinks(t *testing.T) {
	logFile, target := filepath.Join(t.TempDir(), "web.stdout.0"), filepath.Join(t.TempDir(), "target")
	if err := os.Symlink(target, Path(logFile)); err != nil {
		t.Fatal(err)
	}
	w := NewWriter(logFile, 0)
	defer w.Close()
	w.Mark(0, time.Unix(1, 0))
	w.Mark(5, time.Unix(2, 0))
	if _, err := os.Stat(target); !os.IsNotExist(err) {
		t.Errorf("the link was followed: %v", err)
	}
	if got := readerOf(readIndex(t, logFile)).Range(0, 9); !slices.Equal(got, []Record{{0, 0}, {5, 2 * second}}) {
		t.Errorf("got %v, want an untimed part and one record", got)
	}
}

func FuzzReader(f *testing.F) {
	f.Add(encodeAll(Record{0, 1}, Record{10, 2}, Record{20, unknownTime}), uint16(5), uint16(30))
	f.Add(encodeAll(Record{30, 1}, Record{-4, 2}, Record{0, 0}, Record{7, 7}), uint16(0), uint16(90))
	f.Fuzz(func(t *testing.T, index []byte, from, length uint16) {
		begin, end := int64(from), int64(from)+int64(length)+1
		found := readerOf(index).Range(begin, end)
		for i, r := range found {
			if r.Time < 0 || r.Offset >= end || i == 0 && r.Offset != begin || i > 0 && r.Offset <= found[i-1].Offset {
				t.Fatalf("range %d to %d: %v, want ordered records within it", begin, end, found)
			}
		}
		if n := readerOf(index).Before(begin, end); n < 0 || n > end {
			t.Fatalf("Before = %d, want 0 to %d", n, end)
		}
	})
}
