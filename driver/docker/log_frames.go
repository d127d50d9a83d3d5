package docker

import (
	"bufio"
	"bytes"
	"encoding/binary"
	"fmt"
	"io"
	"time"
)

// maxFrameSize bounds one message of the engine's log; engines cut lines at 16 KiB, some log drivers at 1 MiB.
const maxFrameSize = 4 << 20

// The streams of a container, as frames number them.
const (
	streamStdout = 1
	streamStderr = 2
	streamError  = 3 // the engine's own: why it cannot go on
)

// logMessage is one line of a container's output, or a part of a very long one.
type logMessage struct {
	stream int
	time   time.Time // when the engine took it; parts of a line share it
	text   []byte    // valid until the next message is read
}

// frameReader reads the engine's log stream: each message is a header of 8 bytes (stream, three zeros, length, big-endian) and
// its text, which begins with a time in RFC 3339 and a space.
//
// Of a container with a terminal there are no headers: plain says so. What would be told apart by them are lines then, or pieces of maxTTYLine
// bytes where a line is longer, each with its time.
type frameReader struct {
	from io.Reader
	body []byte
	tty  bool
}

// maxTTYLine is how many bytes engines take of a line at a time.
const maxTTYLine = 16 << 10

// next returns the next message; io.EOF where the stream ends between two, another error elsewhere.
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

// nextTTY is next where there are no headers.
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
		if err == io.EOF { // a last line without an end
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
