package imagedist

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"strconv"
	"time"

	"github.com/cluster/cluster/cluster"
	"github.com/cluster/cluster/server/link"
)

// blobReader reads a part from one node after the other.
type blobReader struct {
	ctx         context.Context
	distributor *Distributor
	image       *cluster.PushedImage
	part        cluster.ImagePart
	remaining   []cluster.ID // that were not asked yet
	offset      int64
	body        io.ReadCloser
	cancel      context.CancelFunc // of body
	idle        *time.Timer        // calls stop
}

// blobIdleTimeout is how long a node may send nothing.
const blobIdleTimeout = 20 * time.Second

// failOver goes on at the next node. why is what was wrong with the one before.
func (r *blobReader) failOver(lastErr error) error {
	r.Close()
	for len(r.remaining) > 0 && r.ctx.Err() == nil {
		node := r.remaining[0]
		r.remaining = r.remaining[1:]
		body, err := r.requestBlob(node)
		if err == nil {
			r.body = body
			return nil
		}
		r.Close()
		lastErr = fmt.Errorf("node %s: %w", node.Short(), err)
	}
	return lastErr
}

func (r *blobReader) requestBlob(node cluster.ID) (io.ReadCloser, error) {
	return r.get(node, blobPath, url.Values{"namespace": {r.image.Namespace}, "digest": {r.part.Digest}, "from": {strconv.FormatInt(r.offset, 10)}})
}

// get asks a node, and gives up when it sends nothing for long.
func (r *blobReader) get(node cluster.ID, path string, query url.Values) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(r.ctx)
	r.cancel, r.idle = cancel, time.AfterFunc(blobIdleTimeout, cancel)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, link.URL(node)+path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	resp, err := r.distributor.http.Do(request)
	r.idle.Stop()
	if err != nil {
		return nil, err
	}
	if resp.StatusCode != http.StatusOK {
		defer resp.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(resp.Body, 1000))
		return nil, fmt.Errorf("%s", text)
	}
	return resp.Body, nil
}

// Read implements io.Reader.
func (r *blobReader) Read(b []byte) (int, error) {
	for {
		if r.body == nil {
			return 0, errors.New("the blob is closed")
		}
		r.idle.Reset(blobIdleTimeout)
		n, err := r.body.Read(b)
		r.idle.Stop() // what is done with the content may take longer
		r.offset += int64(n)
		if err == nil || err == io.EOF || n > 0 {
			return n, onlyEOF(err)
		}
		if err := r.failOver(err); err != nil {
			return 0, err
		}
	}
}

// onlyEOF leaves a fault to the next reading, which meets it again.
func onlyEOF(err error) error {
	if err == io.EOF {
		return err
	}
	return nil
}

// Close implements io.Closer.
func (r *blobReader) Close() error {
	if r.cancel != nil {
		r.cancel()
		r.idle.Stop()
		r.cancel = nil
	}
	if r.body == nil {
		return nil
	}
	err := r.body.Close()
	r.body = nil
	return err
}
