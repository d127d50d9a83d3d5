// This file downloads layers from registries, and resumes interrupted downloads.

package image

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"time"

	"github.com/opencontainers/go-digest"
	oci "github.com/opencontainers/image-spec/specs-go/v1"
)

// blobDownloader downloads layers from registries into a directory.
type blobDownloader struct {
	dir          string
	stallTimeout time.Duration
	locks        Locks // by digest: images with different base layers can share a blob
}

// open downloads a layer and returns its compressed content. progress receives the number of bytes
// downloaded.
func (d *blobDownloader) open(ctx context.Context, endpoints []*endpoint, l oci.Descriptor, progress func(current, total int64)) (io.ReadCloser, error) {
	release, err := d.locks.Acquire(ctx, l.Digest.String())
	if err != nil {
		return nil, err
	}
	file, err := d.fetch(ctx, endpoints, l, func(have int64) { progress(have, l.Size) })
	if err != nil {
		release()
		return nil, err
	}
	return &tempBlob{File: file, release: release}, nil
}

// tempBlob is a file that is removed on Close, unless keep is set so that a later pull can resume.
type tempBlob struct {
	*os.File
	release func()
	keep    bool
}

func (b *tempBlob) Close() error {
	defer b.release()
	err := b.File.Close()
	if !b.keep {
		err = errors.Join(err, os.Remove(b.Name()))
	}
	return err
}

// fetch downloads a layer to a file, resuming any partial download. If an endpoint fails, it
// continues at another. onProgress receives the number of bytes downloaded.
func (d *blobDownloader) fetch(ctx context.Context, endpoints []*endpoint, l oci.Descriptor, onProgress func(int64)) (_ *os.File, err error) {
	path := filepath.Join(d.dir, l.Digest.Encoded())
	file, err := os.OpenFile(path, os.O_RDWR|os.O_CREATE, 0o600)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			err = errors.Join(err, file.Close())
		}
	}()
	sum := l.Digest.Algorithm().Hash()
	have, err := io.Copy(sum, file)
	if err != nil {
		return nil, err
	}
	restart := func() error {
		sum.Reset()
		have = 0
		_, err := file.Seek(0, io.SeekStart)
		return errors.Join(err, file.Truncate(0))
	}
	if have > l.Size {
		err = restart()
	}
	if err != nil {
		return nil, err
	}
	for sources := newLayerSources(endpoints); have < l.Size; {
		source := sources.next()
		if source == nil {
			return nil, sources.err
		}
		onProgress(have)
		if err := waitForRetry(ctx, time.Until(source.notBefore), func() { onProgress(have) }); err != nil {
			return nil, err
		}
		before := have
		err := d.downloadFrom(ctx, source.endpoint, l, have, restart, func(part []byte) error {
			if have+int64(len(part)) > l.Size {
				return fmt.Errorf("the registry sent more than the layer's %d bytes", l.Size)
			}
			_, err := file.Write(part)
			sum.Write(part)
			have += int64(len(part))
			onProgress(have)
			return err
		})
		if full := diskFullError(err, d.dir); full != nil {
			return nil, errors.Join(full, os.Remove(path))
		}
		if err != nil && ctx.Err() != nil {
			return nil, err
		}
		if err == nil && have < l.Size {
			err = fmt.Errorf("%s closed the connection in the middle of a layer", source.host)
		}
		if err != nil {
			sources.recordFailure(source, err, have > before, time.Now())
		}
	}
	if got := digest.NewDigest(l.Digest.Algorithm(), sum); got != l.Digest {
		return nil, errors.Join(fmt.Errorf("layer digest mismatch, got %s: the registry or a proxy corrupted it", got), os.Remove(path))
	}
	_, err = file.Seek(0, io.SeekStart)
	return file, err
}

// downloadFrom requests the rest of a layer from one endpoint, and passes the data to take.
func (d *blobDownloader) downloadFrom(ctx context.Context, p *endpoint, l oci.Descriptor, from int64, restart func() error, take func([]byte) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	defer cancel(nil)
	stallTimer := time.AfterFunc(d.stallTimeout, func() { cancel(fmt.Errorf("%s stalled in the middle of a layer", p.host)) })
	defer stallTimer.Stop()
	explain := func(err error) error {
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		return err
	}
	if err := p.connect(ctx); err != nil {
		return explain(err)
	}
	header := http.Header{}
	if from > 0 {
		header.Set("Range", fmt.Sprintf("bytes=%d-%d", from, l.Size-1))
	}
	resp, err := p.request(ctx, http.MethodGet, "blobs/"+l.Digest.String(), header)
	if err != nil {
		return explain(err)
	}
	defer resp.Body.Close()
	if from > 0 && resp.StatusCode != http.StatusPartialContent { // the endpoint does not support ranges
		if err := restart(); err != nil {
			return err
		}
	}
	buffer := make([]byte, 256<<10)
	for {
		n, err := resp.Body.Read(buffer)
		stallTimer.Reset(d.stallTimeout)
		if n > 0 {
			if err := take(buffer[:n]); err != nil {
				return err
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return explain(err)
		}
	}
}
