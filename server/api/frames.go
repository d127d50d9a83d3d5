// This file implements the decoder for log and file streams.

package api

import (
	"bufio"
	"bytes"
	"cmp"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/cluster/cluster/cluster"
)

// Frames reads a log or file stream, either by frame or as an io.Reader of the frames' data. It is
// not safe for concurrent use.
type Frames struct {
	body   io.ReadCloser
	reader *bufio.Reader
	object []byte // the last frame's JSON
	unread []byte // the rest of the last frame's data
}

// NewFrames reads frames from body, which Close closes.
func NewFrames(body io.ReadCloser) *Frames {
	return &Frames{body: body, reader: bufio.NewReaderSize(body, 2*cluster.MaxFrameData)}
}

// Next returns the next frame that is not a heartbeat, or io.EOF at the end.
func (f *Frames) Next() (cluster.FileFrame, error) {
	for {
		err := f.readObject()
		if errors.Is(err, io.ErrUnexpectedEOF) {
			err = cluster.Errorf(cluster.CodeUnavailable, "read log stream: connection interrupted: %w", err)
		}
		if err != nil {
			return cluster.FileFrame{}, err
		}
		frame, err := decodeFrame(f.object)
		if err != nil || !frame.Heartbeat() {
			return frame, err
		}
	}
}

// readObject reads one JSON object without nested objects into f.object.
func (f *Frames) readObject() error {
	f.object = f.object[:0]
	for {
		b, err := f.reader.ReadByte()
		switch {
		case err != nil && len(f.object) > 0:
			return cmp.Or(unexpectedEOF(err), err)
		case err != nil:
			return err
		case len(f.object) == 0 && bytes.IndexByte([]byte(" \t\r\n"), b) >= 0:
			continue
		case len(f.object) == 0 && b != '{':
			return fmt.Errorf("read log stream: unexpected %q at the start of a frame", b)
		}
		f.object = append(f.object, b)
		if b == '}' {
			return nil
		}
		if b == '"' {
			if err := f.readString(); err != nil {
				return cmp.Or(unexpectedEOF(err), err)
			}
		}
	}
}

// readString reads the rest of a JSON string, including the closing quote. Strings make up most of
// a stream.
func (f *Frames) readString() error {
	begin := len(f.object)
	for {
		part, err := f.reader.ReadSlice('"')
		f.object = append(f.object, part...)
		if err != nil && !errors.Is(err, bufio.ErrBufferFull) {
			return err
		}
		if err != nil {
			continue
		}
		written := f.object[begin : len(f.object)-1]
		if (len(written)-len(bytes.TrimRight(written, `\`)))%2 == 0 { // otherwise the quote is escaped
			return nil
		}
	}
}

// unexpectedEOF returns io.ErrUnexpectedEOF for io.EOF, and nil for other errors.
func unexpectedEOF(err error) error {
	if errors.Is(err, io.EOF) {
		return io.ErrUnexpectedEOF
	}
	return nil
}

// decodeFrame decodes a frame. It extracts the base64 data first, because the JSON decoder would
// scan each byte several times.
func decodeFrame(object []byte) (frame cluster.FileFrame, err error) {
	const data = `"Data":"`
	begin := bytes.Index(object, []byte(data)) + len(data)
	if begin < len(data) {
		return frame, json.Unmarshal(object, &frame)
	}
	end := begin + bytes.IndexByte(object[begin:], '"')
	coded := object[begin:end]
	if bytes.IndexByte(coded, '\\') >= 0 {
		return frame, json.Unmarshal(object, &frame)
	}
	frame.Data = make([]byte, base64.StdEncoding.DecodedLen(len(coded)))
	n, err := base64.StdEncoding.Decode(frame.Data, coded)
	if err != nil {
		return frame, fmt.Errorf("read log stream: %w", err)
	}
	read := frame.Data[:n]
	if err := json.Unmarshal(append(object[:begin], object[end:]...), &frame); err != nil {
		return frame, err
	}
	frame.Data = read
	return frame, nil
}

// Read reads the concatenated data of the frames.
func (f *Frames) Read(p []byte) (int, error) {
	for len(f.unread) == 0 {
		frame, err := f.Next()
		if err != nil {
			return 0, err
		}
		f.unread = frame.Data
	}
	n := copy(p, f.unread)
	f.unread = f.unread[n:]
	return n, nil
}

// Close ends the stream.
func (f *Frames) Close() error { return f.body.Close() }
