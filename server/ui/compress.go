package ui

import (
	"bytes"
	"compress/gzip"
	"net/http"
	"runtime"
	"strings"
	"sync"
)

// minGzipSize is how long a text is at least for which compression is worth it.
const minGzipSize = 1400

var gzipPool = sync.Pool{New: func() any {
	w, _ := gzip.NewWriterLevel(nil, gzip.BestSpeed) // which is a level
	return w
}}

// renderSlots has room for those who make a text now. All open pages are asked for at once when something has happened, and each that is being made takes
// a megabyte, most of it to compress. More at a time than there are CPUs would be no quicker.
var renderSlots = make(chan struct{}, runtime.GOMAXPROCS(0))

// writeCompressed sends the text that compose makes. It is compressed if who asked takes that: a page is a fifth as long then. Nobody can guess at what stands in
// a page from its length: pages of other sites cannot have it asked for in a person's name. Nothing is sent when compose fails.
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
	w.Write(text) // the browser has gone if this fails
	return nil
}

// renderAndCompress is the text, and whether it is compressed. Whoever waits to get his does not keep others waiting.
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
	z.Write(text) // a buffer takes all
	z.Close()
	return small.Bytes(), true, nil
}
