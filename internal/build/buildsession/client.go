// This file is the CLI's end of a session.

package buildsession

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/internal/build/buildcontext"
)

// Client runs a build. Its callbacks run on the goroutine of Run, and must not be nil.
type Client struct {
	Request Request
	// Contexts holds dockerfile.MainContext and the directories in Request.Contexts.
	Contexts map[string]*buildcontext.Tree
	OnEvent  func(Event)
	// OnUpload reports that more bytes of the context were sent, and whether they end a file.
	OnUpload func(bytes int, endOfFile bool)

	conn     *conn
	selected map[string]selectedFile // by digest
}

// selectedFile is a file that the node may fetch.
type selectedFile struct {
	tree *buildcontext.Tree
	file buildcontext.File
}

// Run returns the built image, which lacks its name and namespace. The node has stored all its
// parts. If the build fails, the error is a [*Failure]. To cancel Run, cancel ctx and close stream.
func (c *Client) Run(ctx context.Context, stream io.ReadWriter) (*cluster.PushedImage, error) {
	c.conn, c.selected, c.Request.Version = newConn(stream), map[string]selectedFile{}, version
	err := c.conn.writeJSON(frameRequest, c.Request)
	for err == nil || errors.Is(err, errSendFailed) {
		var f frame
		if f, err = c.conn.read(); err != nil {
			break
		}
		if f.kind == frameResult {
			return decodeResult(f.payload)
		}
		if err = c.handle(ctx, f); errors.Is(err, ErrDisconnected) {
			err = errSendFailed
		}
	}
	return nil, err
}

// errSendFailed means that the node has stopped reading. Its result may say why.
var errSendFailed = errors.New("the node has stopped reading")

func decodeResult(payload []byte) (*cluster.PushedImage, error) {
	var r result
	switch err := json.Unmarshal(payload, &r); {
	case err != nil:
		return nil, fmt.Errorf("read the build's result: %w", err)
	case r.Failure != nil:
		return nil, r.Failure
	case r.Image == nil:
		return nil, errors.New("read the build's result: it has no image")
	}
	return r.Image, nil
}

func (c *Client) handle(ctx context.Context, f frame) (err error) {
	switch f.kind {
	case frameEvent:
		var event Event
		if err = json.Unmarshal(f.payload, &event); err == nil {
			c.OnEvent(event)
		}
	case frameSelect:
		var request selectRequest
		if err = json.Unmarshal(f.payload, &request); err == nil {
			err = c.end(c.sendSelection(ctx, request), true)
		}
	case frameFetch:
		var digests []string
		err = json.Unmarshal(f.payload, &digests)
		buffer := make([]byte, dataFrame)
		for i := 0; i < len(digests) && err == nil; i++ {
			err = c.end(c.sendFile(digests[i], buffer), i == len(digests)-1)
		}
	default:
		err = fmt.Errorf("the node sent the unknown message type %d: use a CLI of the node's version", f.kind)
	}
	return err
}

// end completes a response, and reports its failure to the node.
func (c *Client) end(failure error, flush bool) error {
	if failure == nil {
		return c.conn.write(frameEnd, nil, flush)
	}
	return c.conn.write(frameEnd, []byte(failure.Error()), true)
}

func (c *Client) sendSelection(ctx context.Context, request selectRequest) error {
	tree := c.Contexts[request.Context]
	if tree == nil {
		return fmt.Errorf("there is no build context %.100q", request.Context)
	}
	files, err := tree.Select(ctx, request.Query)
	if err != nil {
		return err
	}
	for _, file := range files {
		if file.Digest != "" {
			c.selected[file.Digest] = selectedFile{tree, file}
		}
	}
	for ; len(files) > 0 && err == nil; files = files[min(batchSize, len(files)):] {
		err = c.conn.writeJSON(frameFiles, files[:min(batchSize, len(files))])
	}
	return err
}

func (c *Client) sendFile(digest string, buffer []byte) error {
	selected, ok := c.selected[digest]
	if !ok {
		return fmt.Errorf("no selected file has the digest %.100q", digest)
	}
	file, err := selected.tree.Open(selected.file)
	if err != nil {
		return err
	}
	defer file.Close()
	for content := io.LimitReader(file, selected.file.Size); ; {
		n, err := content.Read(buffer)
		if err == io.EOF {
			c.OnUpload(0, true)
			return nil
		}
		if err == nil {
			err = c.conn.write(frameData, buffer[:n], false)
		}
		if err != nil {
			return err
		}
		c.OnUpload(n, false)
	}
}
