package ingress

import (
	"io"
	"net/http"
	"net/textproto"
	"strings"
)

// maxFastPathBody is the longest body that is read whole before an endpoint is chosen.
const maxFastPathBody = 16 << 10

// canUseFastPath reports whether a request is one for direct.
func canUseFastPath(r *http.Request) bool {
	return r.ContentLength >= 0 && r.ContentLength <= maxFastPathBody && r.Trailer == nil && r.Header["Upgrade"] == nil && r.Header["Expect"] == nil && r.Method != http.MethodConnect
}

// serveFastPath passes a simple request on: what httputil.ReverseProxy does, without what only others need. It owns the request.
func (t proxyTransport) serveFastPath(w http.ResponseWriter, r *http.Request) {
	removeHopHeaders(r.Header)
	if _, ok := r.Header["User-Agent"]; !ok {
		r.Header["User-Agent"] = []string{""} // else the standard library names itself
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
		for name, values := range h {
			into[name] = values
		}
		w.WriteHeader(status)
		for name := range h {
			delete(into, name)
		}
	}
	r.Body, r.Close = nil, false // only the client's connection may end after it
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
	if on, ok := resp.Body.(*upstreamBody); resp.ContentLength < 0 && !(ok && on.buffered) { // who listens for events wants to know that he does
		http.NewResponseController(w).Flush()
	}
	if err := copyResponseBody(w, resp); err != nil {
		panic(http.ErrAbortHandler) // the client must not take this for the whole answer
	}
	if len(resp.Trailer) == 0 {
		return
	}
	http.NewResponseController(w).Flush() // trailers need an answer in pieces
	for name, values := range resp.Trailer {
		if len(resp.Trailer) != announced {
			name = http.TrailerPrefix + name
		}
		h[name] = values
	}
}

// copyResponseBody copies the body. What the service has sent reaches the client at once. The error is the service's.
func copyResponseBody(w http.ResponseWriter, resp *http.Response) error {
	b := bufferPool{}.Get()
	defer bufferPool{}.Put(b)
	for left := resp.ContentLength; ; {
		n, err := resp.Body.Read(b)
		if n > 0 {
			if _, err := w.Write(b[:n]); err != nil {
				return nil // the client has gone
			}
			if left -= int64(n); left != 0 { // the end is sent when the request ends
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

// removeConnectionHeaders removes the headers that the client's Connection names, before anything is written into them for the service.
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
			case "Te": // which says whether trailers are understood
			default:
				delete(h, name)
			}
		}
	}
}

// removeHopHeaders removes what is between two neighbours alone.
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
