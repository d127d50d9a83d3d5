// This file downloads image blobs from other nodes.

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

// blobReader reads a blob from other nodes, with failover.
type blobReader struct {
	ctx         context.Context
	distributor *Distributor
	image       *cluster.PushedImage
	part        cluster.ImagePart
	remaining   []cluster.ID // nodes not tried yet
	offset      int64
	body        io.ReadCloser
	cancel      context.CancelFunc // cancels the request of body
	idle        *time.Timer        // calls cancel
}

// blobIdleTimeout is how long a node may send nothing.
const blobIdleTimeout = 20 * time.Second

// failOver continues at the next node that responds. It returns the latest error if there is none.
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

// openOnPeer reads a path from one node, subject to blobIdleTimeout.
func (d *Distributor) openOnPeer(ctx context.Context, node cluster.ID, path string, query url.Values) (_ io.ReadCloser, err error) {
	r := &blobReader{ctx: ctx, distributor: d}
	if r.body, err = r.get(node, path, query); err != nil {
		r.Close()
		return nil, err
	}
	return r, nil
}

// get requests a path from a node, subject to blobIdleTimeout.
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
		r.idle.Stop() // the caller may take longer to process the data
		r.offset += int64(n)
		if err == nil || err == io.EOF || n > 0 {
			return n, onlyEOF(err)
		}
		if err := r.failOver(err); err != nil {
			return 0, err
		}
	}
}

// onlyEOF drops errors other than io.EOF. The next read encounters them again.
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
