// This file downloads single files for image builds, under the rules for artifacts.

package artifact

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"time"
)

// FileVersion describes the version of a file on an HTTP server. Its fields are zero if the server
// does not report them.
type FileVersion struct {
	ETag     string
	Modified time.Time
}

// Download passes the content of an HTTP or HTTPS URL to use. The URL has no getter options. If the
// server confirms that etag, which may be "", is current, changed is false and use is not called.
// Errors contain neither the URL's user nor its query.
func (f *Fetcher) Download(ctx context.Context, address, etag string, use func(io.Reader) error) (version FileVersion, changed bool, err error) {
	ctx, cancel := context.WithTimeoutCause(ctx, f.config.Timeout, fmt.Errorf("timed out after %s", f.config.Timeout))
	defer cancel()
	u, err := url.Parse(address)
	if err != nil || u.Host == "" {
		return version, false, fmt.Errorf("download a file: %w: its URL has no valid host", ErrInvalid)
	}
	src := source{getter: getterHTTP, url: u}
	getter := f.newHTTPGetter(src)
	defer getter.close()
	request := (&http.Request{Method: http.MethodGet, URL: u, Header: http.Header{}}).WithContext(ctx)
	addHeaders(request, nil)
	if etag != "" {
		request.Header.Set("If-None-Match", etag)
	}
	err = getter.do(request, f.config.MaxBytes, func(int64, int64) {}, func(resp *http.Response, body io.Reader) error {
		switch {
		case etag != "" && resp.StatusCode == http.StatusNotModified:
			return nil
		case resp.StatusCode == http.StatusUnauthorized, resp.StatusCode == http.StatusForbidden:
			return fmt.Errorf("%s denied access (%s)", resp.Request.URL.Host, resp.Status)
		}
		if err := checkStatus(resp); err != nil {
			return err
		}
		changed, version.ETag = true, resp.Header.Get("ETag")
		version.Modified, _ = http.ParseTime(resp.Header.Get("Last-Modified"))
		return use(body)
	})
	if err != nil {
		return version, false, fmt.Errorf("download %s: %w", src, err)
	}
	return version, changed, nil
}
