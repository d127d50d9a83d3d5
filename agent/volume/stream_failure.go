// This file reports an error that occurs after a stream has begun. The HTTP status is sent by then,
// and nodes that forward the response drop trailers. The sender therefore ends the stream with a
// failure record, and aborts the connection. Older receivers see a truncated or corrupt stream.

package volume

import (
	"bufio"
	"bytes"
	"fmt"
	"io"
	"strings"
)

const (
	failurePrefix = streamMagic + " fails: "
	// failureSize is the size of a failure record, which is padded with zeros.
	failureSize = 2 * blockSize
)

// WriteFailure ends an incomplete stream with its error. The caller must then abort the connection,
// so that the receiver's read fails.
func WriteFailure(to io.Writer, cause error) error {
	text := failurePrefix + cause.Error()
	if len(text) > failureSize { // a long path is in the middle, and the reason at the end
		text = text[:failureSize/2] + "..." + text[len(text)-failureSize/2+len("..."):]
	}
	record := make([]byte, failureSize)
	copy(record, text)
	_, err := to.Write(record)
	return err
}

// WatchFailure returns a reader of the stream that returns the error from [WriteFailure] instead of
// its record. Only an aborted stream is examined, so file content cannot pass for a record.
func WatchFailure(from io.Reader) io.Reader {
	return &failureWatcher{from: bufio.NewReaderSize(from, 64<<10)}
}

// failureWatcher holds back the last failureSize bytes until it knows how the stream ends.
type failureWatcher struct {
	from *bufio.Reader
	end  error // nil until from has no more than the held bytes
}

func (w *failureWatcher) Read(p []byte) (int, error) {
	if w.end == nil {
		var held []byte
		if held, w.end = w.from.Peek(failureSize + 1); w.end == nil {
			return w.from.Read(p[:min(len(p), w.from.Buffered()-failureSize)])
		}
		if text, ok := bytes.CutPrefix(held, []byte(failurePrefix)); ok && len(held) == failureSize && w.end != io.EOF {
			w.end = fmt.Errorf("the volume's node reported: %s", strings.ToValidUTF8(string(bytes.TrimRight(text, "\x00")), "?"))
			_, _ = w.from.Discard(failureSize) // it is buffered
		}
	}
	if w.from.Buffered() == 0 {
		return 0, w.end
	}
	return w.from.Read(p)
}
