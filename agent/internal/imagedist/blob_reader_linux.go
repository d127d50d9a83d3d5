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

// partReader reads a part from one node after the other.
type partReader struct {
	ctx  context.Context
	from *Distributor
	of   *cluster.PushedImage
	part cluster.ImagePart
	left []cluster.ID // that were not asked yet
	read int64
	body io.ReadCloser
	stop context.CancelFunc // of body
	idle *time.Timer        // calls stop
}

// partSilence is how long a node may send nothing.
const partSilence = 20 * time.Second

// next goes on at the next node. why is what was wrong with the one before.
func (r *partReader) next(why error) error {
	r.Close()
	for len(r.left) > 0 && r.ctx.Err() == nil {
		node := r.left[0]
		r.left = r.left[1:]
		body, err := r.ask(node)
		if err == nil {
			r.body = body
			return nil
		}
		r.Close()
		why = fmt.Errorf("node %s: %w", node.Short(), err)
	}
	return why
}

func (r *partReader) ask(node cluster.ID) (io.ReadCloser, error) {
	return r.get(node, imagePartPath, url.Values{"namespace": {r.of.Namespace}, "digest": {r.part.Digest}, "from": {strconv.FormatInt(r.read, 10)}})
}

// get asks a node, and gives up when it sends nothing for long.
func (r *partReader) get(node cluster.ID, path string, query url.Values) (io.ReadCloser, error) {
	ctx, cancel := context.WithCancel(r.ctx)
	r.stop, r.idle = cancel, time.AfterFunc(partSilence, cancel)
	request, err := http.NewRequestWithContext(ctx, http.MethodGet, link.URL(node)+path+"?"+query.Encode(), nil)
	if err != nil {
		return nil, err
	}
	answer, err := r.from.http.Do(request)
	r.idle.Stop()
	if err != nil {
		return nil, err
	}
	if answer.StatusCode != http.StatusOK {
		defer answer.Body.Close()
		text, _ := io.ReadAll(io.LimitReader(answer.Body, 1000))
		return nil, fmt.Errorf("%s", text)
	}
	return answer.Body, nil
}

// Read implements io.Reader.
func (r *partReader) Read(b []byte) (int, error) {
	for {
		if r.body == nil {
			return 0, errors.New("the blob is closed")
		}
		r.idle.Reset(partSilence)
		n, err := r.body.Read(b)
		r.idle.Stop() // what is done with the content may take longer
		r.read += int64(n)
		if err == nil || err == io.EOF || n > 0 {
			return n, ignoreUnlessEnd(err)
		}
		if err := r.next(err); err != nil {
			return 0, err
		}
	}
}

// ignoreUnlessEnd leaves a fault to the next reading, which meets it again.
func ignoreUnlessEnd(err error) error {
	if err == io.EOF {
		return err
	}
	return nil
}

// Close implements io.Closer.
func (r *partReader) Close() error {
	if r.stop != nil {
		r.stop()
		r.idle.Stop()
		r.stop = nil
	}
	if r.body == nil {
		return nil
	}
	err := r.body.Close()
	r.body = nil
	return err
}
