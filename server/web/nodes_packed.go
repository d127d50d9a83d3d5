// This file sends packed allocations to nodes, and caches the JSON of their jobs.

package web

import (
	"bytes"
	"encoding/json"
	"net/http"
	"strconv"
	"sync"
	"weak"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/api"
)

// packedBody is a response value of api.PackedAllocsType, in pieces.
type packedBody [][]byte

func (w *responseWriter) writePacked(pieces packedBody) {
	buffer := bufferPool.Get().(*bytes.Buffer)
	buffer.Reset()
	for _, piece := range pieces {
		buffer.Write(piece)
	}
	w.Header().Set("Content-Type", api.PackedAllocsType)
	w.Header().Set("Content-Length", strconv.Itoa(buffer.Len()))
	w.WriteHeader(http.StatusOK)
	w.Write(buffer.Bytes()) // fails only if the caller has disconnected
	if buffer.Cap() <= maxPooledBuffer {
		bufferPool.Put(buffer)
	}
}

// maxEncodedJobBytes limits an encodedJobCache.
const maxEncodedJobBytes = 16 << 20

// encodedJobCache holds the JSON of stored jobs, because a job is sent to all of its nodes at about
// the same time. The garbage collector empties it when it is not in use. The zero value is ready to
// use, and safe for concurrent use.
type encodedJobCache struct {
	mu      sync.Mutex // guards current and what it points to
	current weak.Pointer[encodedJobs]
}

type encodedJobs struct {
	text map[*cluster.Job][]byte
	size int
}

// encode returns the job's JSON, which must not be modified.
func (c *encodedJobCache) encode(job *cluster.Job) ([]byte, error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	jobs := c.current.Value()
	if jobs == nil || jobs.size > maxEncodedJobBytes {
		jobs = &encodedJobs{text: map[*cluster.Job][]byte{}}
		c.current = weak.Make(jobs)
	}
	if text, ok := jobs.text[job]; ok {
		return text, nil
	}
	text, err := json.Marshal(job)
	if err == nil {
		jobs.text[job], jobs.size = text, jobs.size+len(text)
	}
	return text, err
}
