package archive

import (
	"net/http"
	"testing"

	"github.com/cluster/cluster/agent/bucket/buckettest"
)

func TestFileThatReadsBackWrongIsRemoved(t *testing.T) {
	s := buckettest.New(t)
	a, err := Open("s3://"+buckettest.Bucket, s.Setting)
	if err != nil {
		t.Fatal(err)
	}
	defer a.Close()
	s.Refuse(func(r *http.Request) int {
		if r.Method == http.MethodGet {
			r.Header.Set("Range", "bytes=0-2")
		}
		return 0
	})
	if err := a.WriteFile(t.Context(), "file", []byte("content")); err == nil {
		t.Error("error = nil, want a failed verification")
	}
	if got := s.Objects(); len(got) > 0 {
		t.Errorf("objects = %q, want none", got)
	}
}
