// This file parses Docker Engine's multiplexed log stream.

package docker

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"time"
)

// maxFrameSize limits one log message. The engine splits lines at 16 KiB, and some log drivers at 1
// MiB.
const maxFrameSize = 4 << 20

// Stream numbers in frame headers.
const (
	streamStdout = 1
	streamStderr = 2
	streamError  = 3 // an error from the engine itself
)

// logMessage is one line of a container's output, or part of a very long line.
type logMessage struct {
	stream int
	time   time.Time // when the engine received it; the same for all parts of a line
	text   []byte    // valid until the next message is read
}

// frameReader parses the engine's log stream. Each message has an 8-byte header (stream, three
// zeros, big-endian length), followed by an RFC 3339 timestamp, a space and the text.
//
// The log of a container with a TTY has no headers. Its messages are lines, or chunks of maxTTYLine
// bytes of longer lines, each with a timestamp.
type frameReader struct {
	from io.Reader
	body []byte
	tty  bool
}

// maxTTYLine is the length in bytes at which the engine splits lines.
const maxTTYLine = 16 << 10

// next returns the next message. It returns io.EOF only if the stream ends between two messages.
func (f *frameReader) next() (logMessage, error) {
	if f.tty {
		return f.nextTTY()
	}
	var header [8]byte
	if _, err := io.ReadFull(f.from, header[:]); err != nil {
		if err == io.EOF {
			return logMessage{}, io.EOF
		}
		return logMessage{}, fmt.Errorf("read log frame: %w", err)
	}
	size := binary.BigEndian.Uint32(header[4:])
	if header[0] < streamStdout || header[0] > streamError || header[1]|header[2]|header[3] != 0 || size > maxFrameSize {
		return logMessage{}, fmt.Errorf("read log frame: invalid header % x", header)
	}
	if cap(f.body) < int(size) {
		f.body = make([]byte, size)
	}
	body := f.body[:size]
	if _, err := io.ReadFull(f.from, body); err != nil {
		return logMessage{}, fmt.Errorf("read log frame: %w", noEOF(err))
	}
	if header[0] == streamError {
		return logMessage{}, fmt.Errorf("read log: Docker Engine returned: %s", bytes.TrimSpace(body))
	}
	stamp, text, _ := bytes.Cut(body, []byte(" "))
	return parseMessage(int(header[0]), stamp, text)
}

func parseMessage(stream int, stamp, text []byte) (logMessage, error) {
	at, err := time.Parse(time.RFC3339Nano, string(stamp))
	if err != nil {
		return logMessage{}, fmt.Errorf("read log frame: missing timestamp: %w", err)
	}
	return logMessage{stream, at, text}, nil
}

// nextTTY implements next for a stream without headers.
func (f *frameReader) nextTTY() (logMessage, error) {
	from, buffered := f.from.(*bufio.Reader)
	if !buffered {
		from = bufio.NewReaderSize(f.from, 64<<10)
		f.from = from
	}
	stamp, err := from.ReadSlice(' ')
	if err == io.EOF && len(stamp) == 0 {
		return logMessage{}, io.EOF
	}
	if err != nil {
		return logMessage{}, fmt.Errorf("read log frame: %w", noEOF(err))
	}
	stamp = bytes.Clone(stamp[:len(stamp)-1])
	f.body = f.body[:0]
	for len(f.body) < maxTTYLine {
		b, err := from.ReadByte()
		if err == io.EOF { // a final line without a newline
			break
		}
		if err != nil {
			return logMessage{}, fmt.Errorf("read log frame: %w", err)
		}
		if f.body = append(f.body, b); b == '\n' {
			break
		}
	}
	return parseMessage(streamStdout, stamp, f.body)
}

func noEOF(err error) error {
	if err == io.EOF {
		return io.ErrUnexpectedEOF
	}
	return err
}
