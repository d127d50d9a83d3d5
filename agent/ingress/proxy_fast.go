// This file implements the reverse proxy's fast path for small requests.

package ingress

import (
	"io"
	"maps"
	"net/http"
	"net/textproto"
	"strings"
)

// maxFastPathBody is the size of the largest request body that is buffered before a backend is
// picked.
const maxFastPathBody = 16 << 10

// canUseFastPath reports whether serveFastPath can handle the request.
func canUseFastPath(r *http.Request) bool {
	return r.ContentLength >= 0 && r.ContentLength <= maxFastPathBody && r.Trailer == nil && r.Header["Upgrade"] == nil && r.Header["Expect"] == nil && r.Method != http.MethodConnect
}

// serveFastPath proxies a small request. It is httputil.ReverseProxy without the features that only
// other requests need. It takes ownership of r.
func (t proxyTransport) serveFastPath(w http.ResponseWriter, r *http.Request) {
	removeHopHeaders(r.Header)
	if _, ok := r.Header["User-Agent"]; !ok {
		r.Header["User-Agent"] = []string{""} // suppress the default User-Agent of net/http
	}
	v := stateOf(r)
	if r.ContentLength > 0 {
		v.bufferedBody = make([]byte, r.ContentLength)
		if _, err := io.ReadFull(r.Body, v.bufferedBody); err != nil {
			writeProxyError(w, r, err)
			return
		}
	}
	v.fastPath = true
	v.on1xx = func(status int, h http.Header) {
		into := w.Header()
		maps.Copy(into, h)
		w.WriteHeader(status)
		for name := range h {
			delete(into, name)
		}
	}
	r.Body, r.Close = nil, false // "Connection: close" applies only to the client's connection
	resp, err := t.RoundTrip(r)
	if err != nil {
		writeProxyError(w, r, err)
		return
	}
	defer resp.Body.Close()
	removeHopHeaders(resp.Header)
	h := w.Header()
	for name, values := range resp.Header {
		if len(h[name]) > 0 {
			values = append(h[name], values...)
		}
		h[name] = values
	}
	announced := len(resp.Trailer)
	for name := range resp.Trailer {
		h.Add("Trailer", name)
	}
	w.WriteHeader(resp.StatusCode)
	if resp.Body == http.NoBody {
		return
	}
	if on, ok := resp.Body.(*upstreamBody); resp.ContentLength < 0 && !(ok && on.buffered) { // send the headers now, so that an event stream's client sees it open
		http.NewResponseController(w).Flush()
	}
	if err := copyResponseBody(w, resp); err != nil {
		panic(http.ErrAbortHandler) // the client must not mistake a truncated response for a complete one
	}
	if len(resp.Trailer) == 0 {
		return
	}
	http.NewResponseController(w).Flush() // trailers require a chunked response
	for name, values := range resp.Trailer {
		if len(resp.Trailer) != announced {
			name = http.TrailerPrefix + name
		}
		h[name] = values
	}
}

// copyResponseBody copies the body to the client and flushes after each read. It returns only
// errors of the backend.
func copyResponseBody(w http.ResponseWriter, resp *http.Response) error {
	b := bufferPool{}.Get()
	defer bufferPool{}.Put(b)
	for left := resp.ContentLength; ; {
		n, err := resp.Body.Read(b)
		if n > 0 {
			if _, err := w.Write(b[:n]); err != nil {
				return nil // the client disconnected
			}
			if left -= int64(n); left != 0 { // the last chunk is flushed when the handler returns
				http.NewResponseController(w).Flush()
			}
		}
		if err == io.EOF {
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// removeConnectionHeaders removes the headers that the client's Connection header lists. It must
// run before the proxy adds headers of its own.
func removeConnectionHeaders(h http.Header) {
	lines := h["Connection"]
	if lines == nil {
		return
	}
	delete(h, "Connection")
	for _, line := range lines {
		for name := range strings.SplitSeq(line, ",") {
			switch name = textproto.CanonicalMIMEHeaderKey(textproto.TrimString(name)); name {
			case "Upgrade":
				h["Connection"] = []string{"Upgrade"}
			case "Te": // kept: it signals support for trailers
			default:
				delete(h, name)
			}
		}
	}
}

// removeHopHeaders removes hop-by-hop headers.
func removeHopHeaders(h http.Header) {
	for _, line := range h["Connection"] {
		for name := range strings.SplitSeq(line, ",") {
			if name = textproto.TrimString(name); name != "" {
				h.Del(name)
			}
		}
	}
	trailers := false
	for _, line := range h["Te"] {
		trailers = trailers || strings.Contains(strings.ToLower(line), "trailers")
	}
	for _, name := range hopHeaders {
		delete(h, name)
	}
	if trailers {
		h["Te"] = []string{"trailers"}
	}
}
