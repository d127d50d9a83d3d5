// This file reads request paths in their encoded form, so that backends receive the bytes
// that the client sent. url.URL.EscapedPath cannot do that: if the path has one character
// such as "|", it encodes the decoded path again, which turns "%2F" into "/".

package passthrough

import (
	"cmp"
	"net/url"
	"strings"
)

// RawPath returns the path as the client sent it, or as a middleware set it. Only bytes that would
// make a backend see another path than the rules did are encoded.
func RawPath(u *url.URL) string {
	if u.RawPath == "" { // the default encoding is the original
		return u.EscapedPath()
	}
	return PercentEncode(u.RawPath, isAmbiguousInPath)
}

// isAmbiguousInPath reports whether a backend may take c for the end of the path or for a slash.
func isAmbiguousInPath(c byte) bool {
	return c <= ' ' || c == 127 || c == '#' || c == '?' || c == '\\'
}

// IsInvalidInPath reports whether RFC 3986 forbids c in a path. Brackets are tolerated.
func IsInvalidInPath(c byte) bool {
	return isAmbiguousInPath(c) || c > 127 || strings.IndexByte("\"<>^`{|}", c) >= 0
}

// PercentEncode encodes the selected bytes. It does not allocate if there are none.
func PercentEncode(text string, selected func(byte) bool) string {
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

// RequestTarget is url.URL.RequestURI with the path of RawPath.
func RequestTarget(u *url.URL) string {
	target := cmp.Or(RawPath(u), "/")
	if u.ForceQuery || u.RawQuery != "" {
		return target + "?" + u.RawQuery
	}
	return target
}

// PinRawPath makes http.Transport send the path of RawPath.
func PinRawPath(u *url.URL) {
	switch {
	case u.RawPath == "":
	case strings.HasPrefix(u.RawPath, "//"): // as Opaque, it would be sent as a host name
		u.RawPath = PercentEncode(u.RawPath, IsInvalidInPath)
	default:
		u.Opaque = RawPath(u)
	}
}
