// This file implements response compression, and the limit on concurrent rendering.

package ui

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"runtime"
	"strings"
	"sync"
)

// minGzipSize is the smallest response that is compressed, in bytes.
const minGzipSize = 1400

var gzipPool = sync.Pool{New: func() any {
	w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // the level is valid
	return w
}}

// renderSlots limits concurrent rendering to the number of CPUs. All open pages refresh at once
// after a change, and each render takes a megabyte, mostly for compression.
var renderSlots = make(chan struct{}, runtime.GOMAXPROCS(0))

// writeCompressed sends the result of compose, gzipped to about a fifth if the client accepts that.
// Compression is safe from length attacks, because other sites cannot request pages with the user's
// credentials. Nothing is sent if compose fails.
func writeCompressed(w http.ResponseWriter, hr *http.Request, status int, compose func() ([]byte, error)) error {
	text, zipped, err := renderAndCompress(strings.Contains(hr.Header.Get("Accept-Encoding"), "gzip") && w.Header().Get("Content-Encoding") == "", compose)
	if err != nil {
		return err
	}
	w.Header().Add("Vary", "Accept-Encoding")
	if zipped {
		w.Header().Set("Content-Encoding", "gzip")
	}
	w.WriteHeader(status)
	w.Write(text) // fails only if the browser has disconnected
	return nil
}

// renderAndCompress returns the body and whether it is compressed. It frees its slot before the
// body is sent, so that slow clients do not block others.
func renderAndCompress(zip bool, compose func() ([]byte, error)) (text []byte, zipped bool, err error) {
	renderSlots <- struct{}{}
	defer func() { <-renderSlots }()
	if text, err = compose(); err != nil || !zip || len(text) < minGzipSize {
		return text, false, err
	}
	z := gzipPool.Get().(*gzip.Writer)
	defer gzipPool.Put(z)
	var small bytes.Buffer
	z.Reset(&small)
	z.Write(text) // writes to a buffer cannot fail
	z.Close()
	return small.Bytes(), true, nil
}
