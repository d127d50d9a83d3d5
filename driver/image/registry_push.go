// This file pushes an image from the cluster to a registry, with the OCI distribution protocol.

package image

import (
	"bufio"
	"bytes"
	"context"
	"crypto/tls"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"slices"
	"syscall"
	"time"

	"github.com/distribution/reference"
	"github.com/klauspost/compress/gzip"
	"github.com/opencontainers/go-digest"
	"github.com/opencontainers/image-spec/specs-go"
	oci "github.com/opencontainers/image-spec/specs-go/v1"

	"github.com/cluster/cluster/cluster"
)

const (
	// pushResponseTimeout is how long a registry may take to respond after it has received a
	// request. It may have to copy a large layer to its object store first.
	pushResponseTimeout = 5 * time.Minute
	// pushOutageTimeout is how long a failing request is repeated once the registry has responded.
	pushOutageTimeout = 2 * time.Minute
	// pushRestartTimeout is the same for a registry that refuses the first connection, and
	// pushRetryTimeout for other failures, which are probably permanent.
	pushRestartTimeout, pushRetryTimeout = 10 * time.Second, time.Second
)

// Push uploads an image to the registry of ref, never to a mirror, and returns the digest of its OCI
// manifest. It reads the parts as [Save] does, and needs temporary disk space for the largest
// compressed layer. The same image always gives the same blobs, so those that the registry has are
// skipped. auth is nil for anonymous access. progress receives one line for each blob and each long
// wait, and may be nil.
func (r Registries) Push(ctx context.Context, ref reference.Named, auth *Credentials, img *cluster.PushedImage, sources []PartSource, progress func(text string)) (manifestDigest digest.Digest, err error) {
	if err := img.Check(); err != nil {
		return "", err
	}
	tagged, ok := reference.TagNameOnly(ref).(reference.Tagged)
	if _, digested := ref.(reference.Digested); digested || !ok {
		return "", fmt.Errorf("push image %q: the name contains a digest: use a tag", reference.FamiliarString(ref))
	}
	if progress == nil {
		progress = func(string) {}
	}
	e := &endpoint{registries: r, host: reference.Domain(ref), apiPath: "/v2", repository: reference.Path(ref), auth: auth, push: true}
	defer e.close()
	manifestDigest, err = e.pushImage(ctx, tagged.Tag(), img, sources, progress)
	if err != nil {
		if ctx.Err() != nil {
			err = context.Cause(ctx)
		}
		return "", fmt.Errorf("push image %q: %w", reference.FamiliarString(ref), err)
	}
	return manifestDigest, nil
}

// pushImage uploads the blobs, and then the manifest that refers to them.
func (e *endpoint) pushImage(ctx context.Context, tag string, img *cluster.PushedImage, sources []PartSource, progress func(string)) (digest.Digest, error) {
	if err := e.retryPush(ctx, progress, func() error { return e.connect(ctx) }); err != nil {
		return "", err
	}
	var blobs []oci.Descriptor
	for i, part := range img.Parts {
		if earlier := slices.Index(img.Parts[:i], part); earlier > 0 {
			blobs = append(blobs, blobs[earlier])
			continue
		}
		blob, uploaded, err := e.pushPart(ctx, part, i > 0, sources, progress)
		if err != nil {
			return "", err
		}
		blobs = append(blobs, blob)
		what, outcome := "configuration", "already exists"
		if i > 0 {
			what = fmt.Sprintf("layer %d/%d", i, len(img.Parts)-1)
		}
		if uploaded {
			outcome = fmt.Sprintf("pushed %.1f MB", float64(blob.Size)/(1<<20))
		}
		progress(fmt.Sprintf("%s %.12s: %s", what, blob.Digest.Encoded(), outcome))
	}
	manifest, err := json.Marshal(oci.Manifest{Versioned: specs.Versioned{SchemaVersion: 2}, MediaType: oci.MediaTypeImageManifest, Config: blobs[0], Layers: blobs[1:]})
	if err != nil {
		return "", err
	}
	return digest.FromBytes(manifest), e.retryPush(ctx, progress, func() error {
		_, err := e.upload(ctx, http.MethodPut, e.pushURL("manifests/"+tag), oci.MediaTypeImageManifest, bytes.NewReader(manifest), int64(len(manifest)))
		return err
	})
}

// pushPart uploads the configuration or a layer, unless the registry has it.
func (e *endpoint) pushPart(ctx context.Context, part cluster.ImagePart, isLayer bool, sources []PartSource, progress func(string)) (blob oci.Descriptor, uploaded bool, err error) {
	spool, err := os.CreateTemp("", "cluster-push-")
	if err != nil {
		return blob, false, err
	}
	if os.Remove(spool.Name()) != nil { // Windows cannot remove an open file
		defer os.Remove(spool.Name())
	}
	defer spool.Close()
	if blob, err = spoolPart(spool, part, isLayer, sources); err != nil {
		return blob, false, err
	}
	err = e.retryPush(ctx, progress, func() (err error) {
		uploaded, err = e.pushBlob(ctx, blob, spool)
		return err
	})
	return blob, uploaded, err
}

// spoolPart writes a part as the registry stores it. The gzip header has no name and no time.
func spoolPart(to io.Writer, part cluster.ImagePart, isLayer bool, sources []PartSource) (oci.Descriptor, error) {
	if !isLayer {
		return oci.Descriptor{MediaType: oci.MediaTypeImageConfig, Digest: digest.Digest(part.Digest), Size: part.Size}, savePart(to, part, sources)
	}
	digester := digest.Canonical.Digester()
	counted := &countingWriter{to: io.MultiWriter(to, digester.Hash())}
	buffered := bufio.NewWriterSize(counted, 256<<10)
	compressor := gzip.NewWriter(buffered)
	err := savePart(compressor, part, sources)
	if err == nil {
		err = compressor.Close()
	}
	if err == nil {
		err = buffered.Flush()
	}
	if counted.err != nil {
		err = fmt.Errorf("compress a layer: %w: free some disk space, or set TMPDIR", counted.err)
	}
	return oci.Descriptor{MediaType: oci.MediaTypeImageLayerGzip, Digest: digester.Digest(), Size: counted.written}, err
}

// pushBlob uploads a blob in one request, unless the registry has it.
func (e *endpoint) pushBlob(ctx context.Context, blob oci.Descriptor, content io.ReaderAt) (uploaded bool, err error) {
	if resp, err := e.request(ctx, http.MethodHead, "blobs/"+blob.Digest.String(), nil); err == nil {
		discardBody(resp)
		return false, nil
	} // the upload reports any other failure than 404, with the details that a HEAD response lacks
	started, err := e.upload(ctx, http.MethodPost, e.pushURL("blobs/uploads/"), "", nil, 0)
	if err != nil {
		return false, err
	}
	location, err := started.Location()
	if err != nil {
		return false, errors.New("its response has no valid upload location")
	}
	if location.RawQuery != "" { // it is opaque and may be signed, so it is not encoded again
		location.RawQuery += "&"
	}
	location.RawQuery += "digest=" + url.QueryEscape(blob.Digest.String())
	_, err = e.upload(ctx, http.MethodPut, location, "application/octet-stream", content, blob.Size)
	return err == nil, err
}

func (e *endpoint) pushURL(part string) *url.URL {
	return &url.URL{Scheme: e.scheme, Host: e.apiHost(), Path: e.apiPath + "/" + e.repository + "/" + part}
}

// upload sends a request with size bytes of content, and returns a successful response with its body
// closed. Only the registry's own host receives credentials.
func (e *endpoint) upload(ctx context.Context, method string, to *url.URL, contentType string, content io.ReaderAt, size int64) (*http.Response, error) {
	req, err := http.NewRequestWithContext(ctx, method, to.String(), nil)
	if err != nil {
		return nil, err
	}
	if size > 0 {
		req.Header.Set("Content-Type", contentType)
		req.GetBody = func() (io.ReadCloser, error) { return io.NopCloser(io.NewSectionReader(content, 0, size)), nil }
		req.Body, _ = req.GetBody()
		req.ContentLength = size
	}
	resp, err := doRequest(roundTripFunc(e.sendAuthorized), req)
	if err != nil {
		return nil, err
	}
	defer discardBody(resp)
	switch {
	case resp.StatusCode/100 != 2:
		return nil, newStatusError(resp)
	case resp.Request.Method != method: // after 301, 302 and 303
		return nil, fmt.Errorf("it redirects an upload to %s, which drops the content: push to that address instead", resp.Request.URL.Host)
	}
	return resp, nil
}

// pushRetryDelay returns how long to wait before a step is repeated, or false to give up. connected
// means that the registry has responded before. elapsed is the time since the step first failed.
func pushRetryDelay(err error, connected bool, retries int, elapsed time.Duration) (time.Duration, bool) {
	const maxDoublings = 6
	delay, temporary := retryDelay(err, min(retries, maxDoublings))
	_, misconfigured := errors.AsType[*settingError](err)
	_, unreachable := errors.AsType[*url.Error](err)
	timeout := pushRetryTimeout
	switch {
	case statusOf(err) != 0, connected && unreachable:
		timeout = pushOutageTimeout
	case errors.Is(err, syscall.ECONNREFUSED):
		timeout = pushRestartTimeout
	}
	return delay, temporary && !misconfigured && elapsed+delay <= timeout
}

// retryPush repeats a step while it fails temporarily, and explains its last error.
func (e *endpoint) retryPush(ctx context.Context, progress func(string), step func() error) error {
	err := step()
	for retries, failedAt := 0, time.Now(); err != nil; retries++ {
		delay, retry := pushRetryDelay(err, e.scheme != "", retries, time.Since(failedAt))
		if retry && delay >= time.Second {
			progress(fmt.Sprintf("registry %s: %v; retrying in %v", e.host, err, delay.Round(time.Second)))
		}
		if !retry || waitForRetry(ctx, delay, func() {}) != nil {
			return e.explainPush(err)
		}
		err = step()
	}
	return nil
}

// explainPush adds the remedy to a registry's error. A push runs in the CLI, where the settings of
// nodes do not apply.
func (e *endpoint) explainPush(err error) error {
	status := statusOf(err)
	denied := status == http.StatusUnauthorized || status == http.StatusForbidden
	certificate, unverified := errors.AsType[*tls.CertificateVerificationError](err)
	_, unreachable := errors.AsType[*url.Error](err)
	_, hasRemedy := errors.AsType[*settingError](err)
	switch {
	case denied && e.auth == nil:
		return fmt.Errorf("registry %s requires credentials: %w: run `docker login %[1]s`, or add them to ~/.docker/config.json", e.host, err)
	case denied:
		return fmt.Errorf("registry %s denied access: %w: check that the account may push to %s, and run `docker login %[1]s` or correct ~/.docker/config.json", e.host, err, e.repository)
	case errors.Is(err, errPlainHTTP):
		return fmt.Errorf("registry %s %w: give it a TLS certificate, or forward a port of localhost to it", e.host, errPlainHTTP)
	case unverified:
		return fmt.Errorf("registry %s: %w: if it has a private CA, save its certificate as /etc/docker/certs.d/%[1]s/ca.crt", e.host, certificate)
	case unreachable && !hasRemedy && status == 0:
		return fmt.Errorf("registry %s is unreachable: %w: check the image name, and that this host can connect to the registry", e.host, err)
	}
	return fmt.Errorf("registry %s: %w", e.host, err)
}
