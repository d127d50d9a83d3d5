// This file is the node's end of a session.

package buildsession

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"strings"
	"sync"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildcontext"
)

// Session is the node's connection to the CLI. Report is safe for concurrent use; Select and Fetch
// must not overlap. After one of them fails, the build must end.
type Session struct {
	Request Request

	conn      *conn
	responses chan frame
}

// Serve reads the request, calls build, and sends its result. The context of build is canceled when
// the CLI disconnects. An error that is not a [*Failure] is sent as its message. Serve closes stream.
func Serve(ctx context.Context, stream io.ReadWriteCloser, build func(context.Context, *Session) (*cluster.PushedImage, error)) {
	ctx, cancel := context.WithCancelCause(ctx)
	s := &Session{conn: newConn(stream), responses: make(chan frame, 4)}
	var background sync.WaitGroup
	defer background.Wait()
	done := make(chan struct{})
	defer close(done)
	defer stream.Close()
	background.Go(func() { cancel(s.receive(ctx)) })
	background.Go(func() { closeWhenStuck(ctx, done, stream) })
	var r result
	err := s.readRequest(ctx)
	if err == nil {
		r.Image, err = build(ctx, s)
	}
	cancel(nil)
	if err != nil {
		r = result{Failure: &Failure{Message: err.Error()}}
		errors.As(err, &r.Failure)
	}
	s.conn.writeJSON(frameResult, r) // fails only if the CLI is gone
}

// resultTimeout limits how long a CLI that does not read can keep an ended build alive.
const resultTimeout = 30 * time.Second

func closeWhenStuck(ctx context.Context, done <-chan struct{}, stream io.Closer) {
	<-ctx.Done()
	select {
	case <-done:
	case <-time.After(resultTimeout):
		stream.Close()
	}
}

// receive passes on frames until the connection fails. Once ctx is done it discards them, so that a
// CLI in the middle of an upload gets to read the result.
func (s *Session) receive(ctx context.Context) error {
	for {
		f, err := s.conn.read()
		if err != nil {
			return err
		}
		select {
		case s.responses <- f:
		case <-ctx.Done():
		}
	}
}

// next returns the payload of the next frame, which must be of the given type. At frameEnd it returns
// the CLI's error, or io.EOF.
func (s *Session) next(ctx context.Context, kind frameType) ([]byte, error) {
	select {
	case f := <-s.responses:
		switch {
		case f.kind == kind:
			return f.payload, nil
		case f.kind != frameEnd:
			return nil, fmt.Errorf("the CLI sent the unexpected message type %d", f.kind)
		case len(f.payload) > 0:
			return nil, errors.New(string(f.payload))
		}
		return nil, io.EOF
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
}

func (s *Session) readRequest(ctx context.Context) error {
	payload, err := s.next(ctx, frameRequest)
	if err == nil {
		err = json.Unmarshal(payload, &s.Request)
	}
	switch {
	case err != nil:
		return fmt.Errorf("read the build request: %w", err)
	case s.Request.Version != version:
		return fmt.Errorf("the CLI speaks version %d of the build protocol, and the node version %d: upgrade the older one", s.Request.Version, version)
	}
	return CheckSecrets(s.Request.Secrets)
}

// CheckSecrets returns an error if the secrets exceed their limits.
func CheckSecrets(secrets map[string][]byte) error {
	total := 0
	for id, value := range secrets {
		if total += len(value); len(value) > MaxSecret {
			return fmt.Errorf("secret %.100q exceeds the limit of %d KB", id, MaxSecret>>10)
		}
	}
	if total > MaxSecrets {
		return fmt.Errorf("the secrets together exceed the limit of %d MB", MaxSecrets>>20)
	}
	return nil
}

// Report sends an event. If the CLI is gone, the build's context is canceled instead.
func (s *Session) Report(e Event) { s.conn.writeJSON(frameEvent, e) }

// maxSelectionSize limits the description of a selection, in bytes.
const maxSelectionSize = 160 << 20

// Select returns the files that a query selects in one of the CLI's contexts. Their paths are local,
// and their digests are well-formed. They belong to root, and have no extended attributes.
func (s *Session) Select(ctx context.Context, contextName string, q buildcontext.Query) (files []buildcontext.File, err error) {
	if err := s.conn.writeJSON(frameSelect, selectRequest{contextName, q}); err != nil {
		return nil, err
	}
	for size := 0; ; {
		payload, err := s.next(ctx, frameFiles)
		if err == io.EOF {
			return files, nil
		}
		var batch []buildcontext.File
		if err == nil {
			err = json.Unmarshal(payload, &batch)
		}
		if err != nil {
			return nil, err
		}
		if size += len(payload); size > maxSelectionSize || len(files)+len(batch) > buildcontext.MaxFiles {
			return nil, buildcontext.ErrTooManyFiles
		}
		for _, f := range batch {
			if !isValid(f) || len(files) == 0 && f.Path != "." {
				return nil, fmt.Errorf("the CLI sent an invalid description of %.200q", f.Path)
			}
			f.UID, f.GID, f.Xattrs = 0, 0, nil
			files = append(files, f)
		}
	}
}

func isValid(f buildcontext.File) bool {
	if f.Mode.IsRegular() && (!cluster.IsImageDigest("sha256:"+f.Digest) || f.Size < 0 || f.Size > cluster.MaxImageSize) {
		return false
	}
	return fs.ValidPath(f.Path) && (f.HardLink == "" || fs.ValidPath(f.HardLink)) && f.Mode&fs.ModeDevice == 0 &&
		(f.Name == "/" || f.Name != ".." && !strings.Contains(f.Name, "/"))
}

// Fetch downloads the content of files that Select returned, and passes each to store, in order.
// store must read the content to its end, and verify it.
func (s *Session) Fetch(ctx context.Context, files []buildcontext.File, store func(buildcontext.File, io.Reader) error) error {
	for ; len(files) > 0; files = files[min(batchSize, len(files)):] {
		batch := files[:min(batchSize, len(files))]
		digests := make([]string, len(batch))
		for i, f := range batch {
			digests[i] = f.Digest
		}
		if err := s.conn.writeJSON(frameFetch, digests); err != nil {
			return err
		}
		for _, f := range batch {
			if err := store(f, &contentReader{ctx: ctx, session: s}); err != nil {
				return err
			}
		}
	}
	return nil
}

// contentReader reads the frames of one file.
type contentReader struct {
	ctx     context.Context
	session *Session
	unread  []byte
	err     error
}

func (r *contentReader) Read(b []byte) (int, error) {
	for len(r.unread) == 0 {
		if r.err != nil {
			return 0, r.err
		}
		r.unread, r.err = r.session.next(r.ctx, frameData)
	}
	n := copy(b, r.unread)
	r.unread = r.unread[n:]
	return n, nil
}
