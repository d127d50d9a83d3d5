package backupstream

import (
	"bytes"
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/cluster"
)

func send(data string, err error) []byte {
	w := httptest.NewRecorder()
	Send(w, func(to io.Writer, progress func(int64)) (string, error) {
		io.WriteString(to, data)
		progress(7)
		return "skipped a pipe", err
	})
	return w.Body.Bytes()
}

func TestReaderGetsDataProgressAndWarning(t *testing.T) {
	want, read := strings.Repeat("{\"Done\":true}\n", 20000), int64(0)
	r := NewReader(bytes.NewReader(send(want, nil)), func(n int64) { read = n })
	if got, err := io.ReadAll(r); err != nil || string(got) != want || read != 7 || r.Warning != "skipped a pipe" {
		t.Errorf("got %d of %d bytes, progress %d, warning %q, %v", len(got), len(want), read, r.Warning, err)
	}
}

func TestLateErrorKeepsItsCodeAndReason(t *testing.T) {
	sent := cluster.ErrorIdentityRequired.Errorf(cluster.CodeRejected, "no key")
	_, err := io.ReadAll(NewReader(bytes.NewReader(send(strings.Repeat("x", 1<<17), sent)), nil))
	if cluster.CodeOf(err) != cluster.CodeRejected || cluster.ReasonOf(err) != cluster.ErrorIdentityRequired {
		t.Errorf("got %v, want %v", err, sent)
	}
}

func FuzzTruncatedStreamFails(f *testing.F) {
	for cut := range 80 {
		f.Add("data\n", uint(cut))
	}
	f.Add(`{"Size":-1}`+"\n", uint(0))
	f.Fuzz(func(t *testing.T, data string, cut uint) {
		io.ReadAll(NewReader(strings.NewReader(data), nil)) // must not panic
		stream := send(data, nil)
		if _, err := io.ReadAll(NewReader(bytes.NewReader(stream[:cut%uint(len(stream))]), nil)); err == nil {
			t.Error("a truncated stream looks complete")
		}
	})
}
