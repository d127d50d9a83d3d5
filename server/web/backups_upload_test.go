package web

import (
	"io"
	"net/http/httptest"
	"strings"
	"testing"

	"github.com/cluster/cluster/server/api"
)

// countedZeros is an endless stream that counts the bytes read from it.
type countedZeros struct{ read int }

func (z *countedZeros) Read(p []byte) (int, error) {
	clear(p)
	z.read += len(p)
	return len(p), nil
}

func TestLargeInvalidBackupIsRejectedEarly(t *testing.T) {
	w := newTestAPI(t)
	zeros, got := new(countedZeros), httptest.NewRecorder()
	w.handler.ServeHTTP(got, httptest.NewRequestWithContext(t.Context(), "PUT", api.SnapshotRestore.Path, io.LimitReader(zeros, 100<<20)))
	if got.Code != 400 || !strings.HasPrefix(got.Body.String(), "read backup: ") || zeros.read > 40<<20 {
		t.Errorf("read %d MB: %d %s, want 400 within 40 MB", zeros.read>>20, got.Code, got.Body)
	}
}
