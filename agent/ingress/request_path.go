// This file reads and rewrites request paths in their encoded form, so that backends receive the
// bytes that the client sent. url.URL.EscapedPath cannot do that: if the path has one character
// such as "|", it encodes the decoded path again, which turns "%2F" into "/".

package ingress

import (
	"cmp"
	"net/url"
	"strings"
)

// rawPath returns the path as the client sent it, or as a middleware set it. Only bytes that would
// make a backend see another path than the rules did are encoded.
func rawPath(u *url.URL) string {
	if u.RawPath == "" { // the default encoding is the original
		return u.EscapedPath()
	}
	return percentEncode(u.RawPath, isAmbiguousInPath)
}

// isAmbiguousInPath reports whether a backend may take c for the end of the path or for a slash.
func isAmbiguousInPath(c byte) bool {
	return c <= ' ' || c == 127 || c == '#' || c == '?' || c == '\\'
}

// isInvalidInPath reports whether RFC 3986 forbids c in a path. Brackets are tolerated.
func isInvalidInPath(c byte) bool {
	return isAmbiguousInPath(c) || c > 127 || strings.IndexByte("\"<>^`{|}", c) >= 0
}

// percentEncode encodes the selected bytes. It does not allocate if there are none.
func percentEncode(text string, selected func(byte) bool) string {
	const hex = "0123456789ABCDEF"
	var encoded []byte
	start := 0
	for i := range len(text) {
		if c := text[i]; selected(c) {
			encoded = append(append(encoded, text[start:i]...), '%', hex[c>>4], hex[c&15])
			start = i + 1
		}
	}
	if encoded == nil {
		return text
	}
	return string(encoded) + text[start:]
}

// requestTarget is url.URL.RequestURI with the path of rawPath.
func requestTarget(u *url.URL) string {
	target := cmp.Or(rawPath(u), "/")
	if u.ForceQuery || u.RawQuery != "" {
		return target + "?" + u.RawQuery
	}
	return target
}

// pinRawPath makes http.Transport send the path of rawPath.
func pinRawPath(u *url.URL) {
	switch {
	case u.RawPath == "":
	case strings.HasPrefix(u.RawPath, "//"): // as Opaque, it would be sent as a host name
		u.RawPath = percentEncode(u.RawPath, isInvalidInPath)
	default:
		u.Opaque = rawPath(u)
	}
}

// trimPathPrefix removes the first n bytes of the decoded path, and preserves the encoding of the
// rest.
func trimPathPrefix(u *url.URL, n int) {
	raw := rawPath(u)
	for range n {
		if strings.HasPrefix(raw, "%") && len(raw) > 2 {
			raw = raw[2:]
		}
		raw = raw[min(1, len(raw)):]
	}
	if len(raw) > 2 && strings.EqualFold(raw[:3], "%2F") {
		raw = "/" + raw[3:]
	}
	setPath(u, "/"+strings.TrimPrefix(raw, "/"))
}

// setPath sets the path from its encoded form. An invalid encoding is taken literally.
func setPath(u *url.URL, raw string) {
	if path, err := url.PathUnescape(raw); err == nil {
		u.Path, u.RawPath = path, raw
		return
	}
	u.Path, u.RawPath = raw, ""
}
