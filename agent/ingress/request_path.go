// This file rewrites request paths and preserves their encoding.

package ingress

import (
	"cmp"
	"net/url"
	"regexp"
	"strings"

	"github.com/cluster/cluster/agent/internal/passthrough"
)

// trimPathPrefix removes the first n bytes of the decoded path, and preserves the encoding of the
// rest.
func trimPathPrefix(u *url.URL, n int) {
	raw := passthrough.RawPath(u)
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

// matchPath matches exp against the request's path between prefix and suffix. It tries the path as
// the client sent it and then strictly encoded, so that `%C3%A9` also matches an unencoded "é". It
// returns the text that matched.
func matchPath(exp *regexp.Regexp, prefix string, u *url.URL, suffix string) (text string, ok bool) {
	raw := cmp.Or(passthrough.RawPath(u), "/")
	if text = prefix + raw + suffix; exp.MatchString(text) {
		return text, true
	}
	strict := passthrough.PercentEncode(raw, passthrough.IsInvalidInPath)
	if strict == raw {
		return "", false
	}
	text = prefix + strict + suffix
	return text, exp.MatchString(text)
}
